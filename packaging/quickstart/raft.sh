# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Provides C-Raft where the system's has another version, as on Debian 12 and Ubuntu. It takes the header and
# the static library out of Debian 13's libraft-dev. That needs no root, and changes nothing outside
# the build directory. docs/design/tools-and-tests.md gives the reasons.

raft_version=0.22.1 # configure.ac says why
raft_dir=${top:?}/build/raft

# Lets pkg-config find the unpacked library, if there is one.
use_unpacked_raft() {
    [ ! -f "$raft_dir/raft.pc" ] || export PKG_CONFIG_PATH=$raft_dir${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}
}

has_raft() {
    pkg-config --exact-version="$raft_version" raft 2>/dev/null
}

# extract_raft PACKAGE_FILE: fills $raft_dir. raft.pc comes last, and marks it as complete.
extract_raft() {
    local version
    # shellcheck disable=SC2016 # dpkg-deb expands it
    version=$(dpkg-deb --show --showformat='${source:Version}' "$1") || return
    dpkg-deb -x "$1" files || return
    mkdir -p "$raft_dir"
    cp -R files/usr/include files/usr/share/doc/libraft-dev/copyright "$raft_dir" || return

    # With a name of its own, the linker cannot take the system's older library for it.
    cp files/usr/lib/*/libraft.a "$raft_dir/libraft-static.a" || return

    # The packages and the bundle state built_using, so that the library's source can be found.
    cat >"$raft_dir/raft.pc" <<TEXT
built_using=raft (= $version)

Name: raft
Description: The static library of C-Raft, from Debian 13
Version: ${version%-*}
Cflags: -isystem \${pcfiledir}/include
Libs: -L\${pcfiledir} -lraft-static
TEXT
}

unpack_raft() {
    [ ! -f "$raft_dir/raft.pc" ] || return 0
    try_step "unpacking C-Raft from Debian 13 into build/raft" from_debian_13 libraft-dev extract_raft ||
        fail_step "cannot download and verify C-Raft $raft_version, which busd needs; see above.
Check the network and run apt-get update, or set SHMBUS_DEBIAN_MIRROR to the URL of a Debian mirror.
See \"C-Raft\" in docs/install.md."
    use_unpacked_raft
}
