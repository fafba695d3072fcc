#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Builds the packages again with a higher version, for the upgrade in lifecycle.sh.
#
#     newer.sh TARBALL DIRECTORY    replaces DIRECTORY
set -euo pipefail
tarball=$(realpath "$1")
# ./quickstart may only have unpacked libraft-dev and mosquitto-dev, of which dpkg then does not know.
export PKG_CONFIG_PATH=${tarball%/*}/raft
export MOSQUITTO_CPPFLAGS="-isystem ${tarball%/*}/tests/mosquitto/usr/include"
rm -rf "${2:?usage: newer.sh TARBALL DIRECTORY}"
mkdir "$2"
tar -xf "$tarball" -C "$2"
cd "$2"/shmbus-*/
old=$(dpkg-parsechangelog -S Version)
new=${old%.*}.$((${old##*.} + 1))
sed -i -E "/VERSION=|^__version__|^shmbus \(/s/$old/$new/" \
    configure debian/changelog bindings/python/shmbus/__init__.py
DEB_BUILD_OPTIONS="noopt nocheck noautodbgsym terse" DPKG_DEB_COMPRESSOR_LEVEL=1 \
    dpkg-buildpackage --no-sign --no-check-builddeps --build=binary --jobs-try="${SHMBUS_JOBS:-2}"
