#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Makes the bundle: an installation that works in any directory, and needs only glibc. Run it on
# Debian 12, in a finished build directory with the default prefix, as `./quickstart bundle` does.
#
#     bundle.sh DIRECTORY    creates DIRECTORY
set -euo pipefail
shopt -s inherit_errexit
umask 022
glibc_version=2.35 # that of Ubuntu 22.04
# The bundle names the source package of all that it contains. The default compiler may be a newer
# one, whose runtime has no package, so the C++ runtime comes from this one.
debian_cxx=/usr/bin/g++
top=$(cd "$(dirname "$0")/.." && pwd)
bundle=$(realpath -m "${1:?usage: bundle.sh DIRECTORY}")
# Not lib itself, where these libraries would replace those of the system for other programs.
private=$bundle/lib/shmbus
licenses=$bundle/share/doc/shmbus/licenses
programs=("$bundle/sbin/busd" "$bundle/bin/shmbusctl" "$private/bin/shmbus-forward")

fail() {
    echo "bundle.sh: $*" >&2
    exit 1
}

install_files() {
    local stage=$bundle.stage
    rm -rf "$stage"
    # libtool would link a module again in the build directory, where a test may be loading it.
    MAKEFLAGS='' make -s install-strip pymodule_LTLIBRARIES= DESTDIR="$stage" >"$stage.log" 2>&1 ||
        fail "make install failed: $(<"$stage.log")"
    mv -T "$stage/usr/local" "$bundle"
    rm -r "$stage" "$stage.log"
    mkdir -p "$private"/{bin,python,sasl2} "$licenses"
    # The module has the stable ABI, so its directory should name no version of Python.
    find "$bundle/lib" -path '*-packages/shmbus' -prune -exec mv {} "$private/python" \;
    rm -rf "$bundle"/lib/python3*
    install -s bindings/python/.libs/_native.abi3.so "$private/python/shmbus"
    # The plug-in must use the libraries of the Mosquitto that loads it.
    find "$bundle" -name 'shmbus[-_]mosquitto.*' -delete
    # The static library would need the development packages of this system.
    find "$bundle" \( -name '*.la' -o -name '*.a' \) -delete
    mv "$bundle/bin/shmbus-forward" "$private/bin"
    install "$top/packaging/shmbus-forward.sh" "$bundle/bin/shmbus-forward"
    # shellcheck disable=SC2016 # pkg-config expands it
    sed -i -e 's,^prefix=.*,prefix=${pcfiledir}/../..,' -e '/\.private:/d' \
        "$bundle/lib/pkgconfig/libbus.pc"
    cp "$top/LICENSE" "$top/docs/install.md" "$licenses/.."
}

# The bundle may be unpacked into /usr/local, or come first in PATH. The short name busctl would then
# hide systemd's program of that name, so the bundle has only shmbusctl, as the packages do.
remove_short_name() {
    find "$bundle" -type l -name 'busctl*' -delete
    sed -i 's/ \(-c \)\?busctl\b//' "$bundle"/share/{bash-completion,fish,zsh}/*/*shmbusctl*
    sed -i '/^\.Ic busctl$/!s/\bbusctl\b/shmbusctl/g' "$bundle"/share/man/*/* "$licenses/../busd.conf"
}

elf_files() {
    printf '%s\n' "${programs[@]}"
    find "$bundle" -type f -name '*.so*'
}

# package_of FILE: prints the Debian package of a file, which dpkg may list with or without /usr.
package_of() {
    local path found
    path=$(realpath "$1")
    found=$(dpkg-query -S "$path" 2>/dev/null || dpkg-query -S "${path#/usr}")
    echo "${found%%: *}"
}

# copy_copyright FILE NAME: copies the copyright file of a package, and the licenses that it cites.
copy_copyright() {
    local text
    cp "$1" "$licenses/$2"
    for text in /usr/share/common-licenses/*; do
        ! grep -qw "$text" "$1" || cp "$text" "$licenses"
    done
}

# Where ./quickstart has unpacked C-Raft, it is inside busd, and dpkg does not know of it.
add_static_raft_license() {
    local raft=$top/build/raft source
    source=$(pkg-config --variable=built_using "$raft/raft.pc")
    copy_copyright "$raft/copyright" libraft0
    echo "libraft0: on Debian 13, apt-get source ${source//[ ()]/}" >>"$licenses/SOURCES"
}

# add_license PACKAGE: copies the license of a package, and records where its source is.
add_license() {
    copy_copyright "/usr/share/doc/${1%:*}/copyright" "${1%:*}"
    dpkg-query -W -f='${Package}: apt-get source ${source:Package}=${source:Version}\n' "$1" \
        >>"$licenses/SOURCES"
}

# Debian's libstdc++ needs glibc 2.36, and could replace the one of a C++ program that uses libbus.
# Only Snappy uses it, so Snappy is linked again, with a hidden copy of the parts that it calls.
link_snappy() {
    local archive
    "$debian_cxx" -shared -static-libstdc++ -static-libgcc -s -o "$private/libsnappy.so.1" \
        -Wl,-soname,libsnappy.so.1,-Bsymbolic,--gc-sections,--exclude-libs,libstdc++.a \
        -Wl,-z,relro,-z,now -Wl,--whole-archive,-l:libsnappy.a,--no-whole-archive
    for archive in libstdc++.a libgcc.a; do
        add_license "$(package_of "$("$debian_cxx" -print-file-name="$archive")")"
    done
}

add_libraries() {
    local libraries name path package
    libraries=$(ldd "${programs[@]}" | awk '/=>/ { print $1, $3 }' | sort -u)
    while read -r name path; do
        [[ $name != lib@(stdc++|gcc_s).* ]] || continue # inside libsnappy
        package=$(package_of "$path")
        case $name:$package in
        *:libc6:*) continue ;;
        libsnappy.*) link_snappy ;;
        *) cp "$path" "$private/$name" ;;
        esac
        add_license "$package"
    done <<<"$libraries"
    add_license libjs-chart.js # inside busd
    add_license uthash-dev
    [[ $libraries == *libraft.so* ]] || add_static_raft_license
}

# make_relocatable FILE: lets FILE find the libraries relative to its own directory.
make_relocatable() {
    local paths
    paths=$(realpath --relative-to="${1%/*}" "$private" "$bundle/lib" | sed "s,^,\$ORIGIN/,")
    patchelf --set-rpath "${paths/$'\n'/:}" "$1"
}

check_glibc_version() {
    local needed
    needed=$(objdump -p "$1" | awk '$4 ~ /^GLIBC_/ { print substr($4, 7) }')
    needed=$(printf '%s\n' "$glibc_version" "$needed" | sort -V | tail -n 1)
    [ "$needed" = "$glibc_version" ] ||
        fail "$1 needs GLIBC_$needed, but must run with glibc $glibc_version: build it on Debian 12"
}

install_files
remove_short_name
add_libraries
elf_files | while IFS= read -r file; do
    make_relocatable "$file"
    check_glibc_version "$file"
done
