#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Builds the Debian packages of the previous release from the history of this repository, unless
# that is done. ./quickstart runs it, and has installed what it needs.
#
#     build_previous.sh DIRECTORY
#
# DIRECTORY receives the packages, their unpacked files in root/, and the sources in source/.
set -euo pipefail

top=$(cd "$(dirname "$0")/../.." && pwd)
commit=$(<"$top/tests/lib/last_release")
directory=${1:?usage: build_previous.sh DIRECTORY}
[ "$(cat "$directory/commit" 2>/dev/null)" != "$commit" ] || exit 0

if ! git -C "$top" cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "cannot build the previous release: $top lacks commit $commit;" \
        "use a clone with the whole history" >&2
    exit 1
fi

rm -rf "$directory"
mkdir -p "$directory/source"
cd "$directory"
git -C "$top" archive "$commit" | tar -x -C source

# ./quickstart may only have unpacked libraft-dev and mosquitto-dev, of which dpkg then does not know.
export PKG_CONFIG_PATH=$top/build/raft
export MOSQUITTO_CPPFLAGS="-isystem $top/build/tests/mosquitto/usr/include"
env -C source DEB_BUILD_OPTIONS="noopt nocheck noautodbgsym terse" DPKG_DEB_COMPRESSOR_LEVEL=1 \
    dpkg-buildpackage --no-sign --no-check-builddeps --build=binary --jobs-try="${SHMBUS_JOBS:-2}"

for package in ./*.deb; do
    dpkg-deb --extract "$package" root
done
echo "$commit" >commit
