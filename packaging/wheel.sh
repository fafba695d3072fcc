#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Makes a wheel that needs no compiler and no installed libbus, from the files of the bundle.
#
#     wheel.sh BUNDLE DIRECTORY    BUNDLE is what bundle.sh has made; DIRECTORY receives the wheel
set -euo pipefail
shopt -s inherit_errexit
umask 022
top=$(cd "$(dirname "$0")/.." && pwd)
bundle=$(realpath "${1:?usage: wheel.sh BUNDLE DIRECTORY}")
directory=${2:?usage: wheel.sh BUNDLE DIRECTORY}
tag=cp39-abi3-manylinux_2_35_$(uname -m) # bundle.sh has checked that version of glibc
python=/usr/bin/python3                  # the one with Debian's setuptools and wheel
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root

# add_libraries FILE: copies the libraries that FILE needs, and theirs. They get other names, because
# the loader would otherwise give them to other modules in place of the system's, or the reverse.
add_libraries() {
    local name path copy
    for name in $(patchelf --print-needed "$1"); do
        path=$(find "$bundle/lib" -name "$name")
        [ -n "$path" ] || continue # a part of glibc
        copy=$root/shmbus.libs/${name/.so/-shmbus.so}
        cp "$path" "$copy"
        patchelf --set-soname "${copy##*/}" "$copy"
        patchelf --replace-needed "$name" "${copy##*/}" "$1"
        add_libraries "$copy"
    done
    patchelf --set-rpath "\$ORIGIN/../shmbus.libs" "$1"
}

add_metadata() {
    local info licenses=$bundle/share/doc/shmbus/licenses
    mkdir "$work/project"
    cp -r "$top"/bindings/python/{README.md,pyproject.toml} "$root/shmbus" "$work/project"
    env -C "$work/project" "$python" -W ignore -c 'import setuptools; setuptools.setup()' \
        --quiet dist_info --output-dir "$root"
    info=$(echo "$root"/*.dist-info)
    printf '%s\n' 'Wheel-Version: 1.0' 'Generator: shmbus' 'Root-Is-Purelib: false' "Tag: $tag" \
        >"$info/WHEEL"
    cp -r "$licenses" "$info"
    cp "$top/LICENSE" "$info/licenses"
    # Keep what concerns libbus. The files in upper case are the texts that the others refer to.
    local used='lib(gcc|isal|lz4|snappy|stdc|zstd)|uthash|zlib'
    grep -E "^($used)" "$licenses/SOURCES" >"$info/licenses/SOURCES"
    grep -vE "^($used)" "$licenses/SOURCES" | cut -d : -f 1 | xargs env -C "$info/licenses" rm -f
}

mkdir -p "$root/shmbus.libs"
cp -r "$bundle/lib/shmbus/python/shmbus" "$root"
find "$root" -name __pycache__ -prune -exec rm -r {} + # pip compiles for its own Python
add_libraries "$root/shmbus/_native.abi3.so"
add_metadata
"$python" -m wheel pack --dest-dir "$directory" "$root"
