#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Builds shmbus and its packages on a new Debian system, and tests them. bare.sh runs it.
. "$(dirname "$0")/container.sh"

echo "== the demonstrations"
./quickstart
./quickstart cluster

echo "== make install, and uninstall"
make -s -C build install
[[ $(/usr/local/bin/busctl --version) == *shmbus* ]]
make -s -C build uninstall
systemd_is_intact

echo "== build"
./quickstart deb
apt-get -qy --no-install-recommends install abigail-tools autopkgtest cmake lintian
tests/packages/check.sh
tests/packages/newer.sh build/shmbus-*.tar.xz build/newer

echo "== autopkgtest"
apt-get -qy install ./build/deb/*.deb
# The null runner cannot know that this is a container.
autopkgtest --no-built-binaries --ignore-restrictions=isolation-container "$PWD/" -- null
systemctl stop shmbus
find /var/lib/shmbus -mindepth 1 -delete
systemctl start shmbus

tests/packages/lifecycle.sh ./build/deb ./build/newer
