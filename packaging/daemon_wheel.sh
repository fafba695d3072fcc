#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Makes the wheel shmbus_daemon, which has the busd and the shmbusctl of the bundle.
#
#     daemon_wheel.sh BUNDLE DIRECTORY    as for wheel.sh
set -euo pipefail
shopt -s inherit_errexit
umask 022
top=$(cd "$(dirname "$0")/.." && pwd)
bundle=$(realpath "${1:?usage: daemon_wheel.sh BUNDLE DIRECTORY}")
directory=${2:?usage: daemon_wheel.sh BUNDLE DIRECTORY}
version=$(sed -n 's/^Version: //p' "$bundle/lib/pkgconfig/libbus.pc")
tag=py3-none-manylinux_2_35_$(uname -m) # bundle.sh has checked that version of glibc
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
package=$root/shmbus_daemon
info=$root/shmbus_daemon-$version.dist-info

# add_file PATH: copies a program or a library of the bundle, and the libraries that it needs.
add_file() {
    local name
    install -D "$bundle/$1" "$package/$1"
    for name in $(patchelf --print-needed "$bundle/$1"); do
        [ -e "$bundle/lib/shmbus/$name" ] || continue # a part of glibc
        add_file "lib/shmbus/$name"
    done
}

add_metadata() {
    mkdir "$info"
    cat >"$info/METADATA" <<TEXT
Metadata-Version: 2.1
Name: shmbus-daemon
Version: $version
Summary: busd and shmbusctl of shmbus, an event log with a shared-memory data path
License: Apache-2.0
Classifier: License :: OSI Approved :: Apache Software License
Classifier: Operating System :: POSIX :: Linux
Requires-Python: >=3.9

The daemon and the command-line tool of shmbus. The Python client is the package shmbus.
shmbus is licensed under Apache-2.0. The directory licenses has the terms of the included libraries.
TEXT
    printf '%s\n' 'Wheel-Version: 1.0' 'Generator: shmbus' 'Root-Is-Purelib: false' "Tag: $tag" \
        >"$info/WHEEL"
    printf '%s\n' '[console_scripts]' 'busd = shmbus_daemon:busd' \
        'shmbusctl = shmbus_daemon:shmbusctl' >"$info/entry_points.txt"
    cp -r "$bundle/share/doc/shmbus/licenses" "$info"
    cp "$top/LICENSE" "$info/licenses"
}

add_file sbin/busd
add_file bin/shmbusctl
install -m 644 "$top/packaging/shmbus_daemon.py" "$package/__init__.py"
add_metadata
/usr/bin/python3 -m wheel pack --dest-dir "$directory" "$root"
