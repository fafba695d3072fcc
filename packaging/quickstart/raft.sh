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

# Prints the Debian mirror that this machine uses. Ubuntu has none.
machine_mirror() {
    # shellcheck disable=SC2016 # apt-get expands it
    apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | sed -n 1p
}

# Prints the default Debian mirror of debootstrap, which Ubuntu packages too.
debootstrap_mirror() {
    local script
    if ! script=$(PATH=$PATH:/usr/sbin command -v debootstrap); then
        unpack debootstrap debootstrap >&2 || return
        script=debootstrap/usr/sbin/debootstrap
    fi
    sed -n 's/^DEF_MIRROR="\(.*\)"$/\1/p' "$script"
}

# download_raft MIRROR: downloads libraft-dev into the current directory, which also holds the state
# of this run of apt. apt verifies the signature of the index, and the checksum of the package.
download_raft() {
    [ -n "$1" ] || return
    rm -rf lists
    mkdir -p lists/partial empty
    install -m 644 "$top/packaging/quickstart/debian-13.asc" key.asc
    echo "deb [arch=$(dpkg --print-architecture) target=Packages signed-by=$PWD/key.asc]" \
        "$1 trixie main" >sources.list

    # The machine's settings still apply, since they may name a proxy. Its hooks, its pins and any
    # permission to skip the verification must not.
    cat >apt.conf <<TEXT
#clear APT::Update;
#clear APT::Default-Release;
Acquire::AllowInsecureRepositories "false";
Acquire::AllowWeakRepositories "false";
APT::Get::AllowUnauthenticated "false";
Dir::Cache "$PWD";
Dir::Etc::Preferences "/dev/null";
Dir::Etc::PreferencesParts "$PWD/empty";
Dir::Etc::SourceList "$PWD/sources.list";
Dir::Etc::SourceParts "$PWD/empty";
Dir::State::Lists "$PWD/lists";
Dir::State::status "/dev/null";
TEXT
    apt-get -q -c apt.conf update && apt-get -q -c apt.conf download libraft-dev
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

fetch_raft() (
    # When root runs apt, it verifies as the user _apt, which may have no access to the source tree
    # or to TMPDIR.
    umask 022
    work=$(mktemp -d /tmp/shmbus-raft-XXXXXX) || exit
    trap 'rm -rf "$work"' EXIT
    chmod 755 "$work" && cd "$work" || exit

    if [ -n "${SHMBUS_DEBIAN_MIRROR-}" ]; then
        download_raft "$SHMBUS_DEBIAN_MIRROR" || exit
    else
        download_raft "$(machine_mirror)" || download_raft "$(debootstrap_mirror)" || exit
    fi
    extract_raft libraft-dev_*.deb
)

unpack_raft() {
    [ ! -f "$raft_dir/raft.pc" ] || return 0
    try_step "unpacking C-Raft from Debian 13 into build/raft" fetch_raft ||
        fail_step "cannot download and verify C-Raft $raft_version, which busd needs; see above.
Check the network and run apt-get update, or set SHMBUS_DEBIAN_MIRROR to the URL of a Debian mirror.
See \"C-Raft\" in docs/install.md."
    use_unpacked_raft
}
