#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Upgrades the packages of the previous release under traffic, goes back, and purges them. It runs in
# the container of tests/packages/bare.sh.
#
#     packages.sh PREVIOUS CURRENT    the directories of the packages
. "$(dirname "$0")/../packages/container.sh"
previous=$1 current=$2
packages=(shmbus libbus0 python3-shmbus)

# switch_to DIRECTORY: installs these packages, and checks that their busd is the one that runs.
switch_to() {
    local version
    version=$(dpkg-deb --field "$1"/shmbus_*.deb Version)
    apt-get -qy --allow-downgrades -o Dpkg::Options::=--force-confold \
        install "$1"/{shmbus,libbus0,python3-shmbus}_*.deb
    [[ $(shmbusctl --json status) == *"\"version\":\"$version\""* ]]
}
export -f switch_to

purge() {
    apt-get -qy purge "${packages[@]}"
    find /var/lib/shmbus -mindepth 1 -delete
    find /dev/shm -maxdepth 1 -name 'shmbus-*' -exec rm -r {} +
}

echo "== upgrade from the previous release, under one of its programs"
switch_to "$previous"
python3 tests/upgrade/traffic.py "switch_to $current"
shmbusctl health
purge

echo "== go back to the previous release and upgrade again, under a program of this release"
switch_to "$current"
python3 tests/upgrade/traffic.py "switch_to $previous" "switch_to $current"
purge
