#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that debian/ and <bus/client.h> have the version of configure.ac, that libbus.map has the
# functions of the public headers, and that debian/ lists each with the same symbol version.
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

# The functions of libbus.map, each as NAME@NODE.
versioned=$(awk '/^LIBBUS_/ { node = $1 } sub(/;$/, "") && $1 ~ /^bus_/ { print $1 "@" node }' \
    libbus.map | sort)

differ=$(diff <(public_functions) <(cut -d @ -f 1 <<<"$versioned" | sort) |
    sed -n 's/^< \(.*\)/add \1, or libbus.so does not export it/p; s/^> /remove /p')
[ -z "$differ" ] || { printf 'libbus.map:\n%s\n' "$differ" && bad=1; }

diff <(sed -nE '/^typedef/d; s/^[a-z].*[ *](bus_[a-z0-9_]*)\(.*/\1/p' \
    libbus/bus/{cluster,lock,table}.h | sort) \
    <(sed -n 's/@LIBBUS_UNSTABLE.*//p' <<<"$versioned" | sort) ||
    { echo "libbus.map: the unstable nodes (>) differ from the unstable headers (<)" && bad=1; }

listed=$(awk '/^ bus_/ { print $1 }' debian/libbus0.symbols | sort)
differ=$(diff <(echo "$versioned") - <<<"$listed" |
    sed -n "s/^< \(.*\)/add \" \1 $version\"/p; s/^> /remove /p")
[ -z "$differ" ] || { printf 'debian/libbus0.symbols:\n%s\n' "$differ" && bad=1; }
exit "$bad"
