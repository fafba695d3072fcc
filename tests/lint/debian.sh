#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that debian/ and <bus/client.h> have the version of configure.ac, and that debian/ and
# libbus.map have the functions of the public headers.
. "$(dirname "$0")/files.sh"

bad=0
version=$(sed -n 's/^AC_INIT(\[shmbus\], \[\([^]]*\)\].*/\1/p' configure.ac)
[[ $(head -n 1 debian/changelog) == "shmbus ($version) "* ]] ||
    { echo "debian/changelog: add an entry for version $version" && bad=1; }
IFS=. read -r major minor patch <<<"$version"
number=$((major * 10000 + minor * 100 + patch))
for macro in "BUS_VERSION \"$version\"" "BUS_VERSION_NUMBER $number"; do
    grep -qxF "#define $macro" libbus/bus/client.h ||
        { echo "libbus/bus/client.h: define $macro" && bad=1; }
done

diff <(sed -nE '/^typedef/d; s/^[a-z].*[ *](bus_[a-z0-9_]*)\(.*/\1/p' \
    libbus/bus/{cluster,lock,table}.h | sort) \
    <(sed -n '/^LIBBUS_UNSTABLE/,/^}/s/^ *\(bus_.*\);/\1/p' libbus.map | sort) ||
    { echo "libbus.map: the unstable node (>) differs from the unstable headers (<)" && bad=1; }

listed=$(sed -n 's/^ \(bus_[a-z0-9_]*\)@.*/\1/p' debian/libbus0.symbols | sort)
node=$(grep -o '^LIBBUS_[0-9][0-9.]*' libbus.map | tail -n 1)
differ=$(diff <(public_functions) - <<<"$listed" |
    sed -n "s/^< \(.*\)/add \" \1@$node $version\"/p; s/^> /remove /p")
[ -z "$differ" ] || { printf 'debian/libbus0.symbols:\n%s\n' "$differ" && bad=1; }
exit "$bad"
