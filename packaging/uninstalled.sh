#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Fills the directory uninstalled with links to the results of the build, arranged as in an
# installation. A user's search paths then have none of our private headers, libraries or tests.
#
#     uninstalled.sh PROGRAM_OR_MANUAL...    in the build directory
set -eu
top=$(cd "$(dirname "$0")/.." && pwd)

# link_into DIRECTORY FILE…
link_into() {
    mkdir -p "uninstalled/$1"
    ln -sfr -t "uninstalled/$1" "${@:2}"
}

for file in "$@"; do
    case $file in
    man/*) link_into "share/man/man${file##*.}" "$file" ;;
    *) link_into bin "$file" ;;
    esac
done

if [ -e uninstalled/bin/busctl ]; then
    ln -sf busctl uninstalled/bin/shmbusctl
    ln -sf busctl.1 uninstalled/share/man/man1/shmbusctl.1
fi

link_into include "$top/libbus/bus" "$top/bindings/cpp/include/shmbus"
link_into lib .libs/libbus.so* libbus.a
link_into lib/pkgconfig libbus-uninstalled.pc bindings/cpp/shmbus.pc
link_into python bindings/python/shmbus

# The CMake package finds the library from its own real path, so it must be a copy.
mkdir -p uninstalled/lib/cmake/shmbus
cp bindings/cpp/*.cmake uninstalled/lib/cmake/shmbus
