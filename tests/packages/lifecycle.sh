#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Follows the README on a new Debian system, and then upgrades, removes and purges the packages.
# bare.sh runs it in a container; it changes the whole system.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
. tests/lib/waiting.sh
export DEBIAN_FRONTEND=noninteractive
trap 'echo "lifecycle.sh: line $LINENO failed: $BASH_COMMAND" >&2' ERR
[ -e /run/systemd/container ] || { echo "run bare.sh instead" >&2 && exit 1; }
packages=(shmbus shmbus-forward libbus0 libbus-dev python3-shmbus)

# install_from DIRECTORY: installs the packages in that directory.
install_from() {
    local package files=()
    for package in "${packages[@]}"; do
        files+=("$1/$package"_*.deb)
    done
    apt-get -qy install "${files[@]}"
}

# systemd_is_intact: its files, which include /usr/bin/busctl, have their checksums.
systemd_is_intact() {
    [ -z "$(dpkg --verify systemd)" ]
}

# has_replaced PID: the service runs again, in another process.
has_replaced() {
    [ "$(systemctl show -P MainPID shmbus)" != "$1" ] && systemctl is-active --quiet shmbus
}

as_anna() {
    runuser -u anna -- "$@"
}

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
apt-get -qy --no-install-recommends install autopkgtest cmake lintian
tests/packages/check.sh

echo "== install"
install_from ./build/deb
systemctl is-active shmbus

echo "== the service is restarted more often than systemd's default limit allows"
systemd-analyze verify --man=no shmbus.service
for _ in {1..8}; do
    old_daemon=$(systemctl show -P MainPID shmbus)
    kill -KILL "$old_daemon"
    wait_until has_replaced "$old_daemon"
done

echo "== join a cluster without a change to the unit, and become a single broker again"
busd --data /root/inviter --socket /root/inviter.sock --config /dev/null --set listeners= \
    --set cluster.listener=localhost:9193 &
inviter=$!
wait_until shmbusctl --socket /root/inviter.sock topic list
shmbusctl --socket /root/inviter.sock cluster invite |
    install -m 600 -o shmbus /dev/stdin /etc/shmbus/token
echo 'cluster.listener = localhost:9192' >>/etc/shmbus/busd.conf
systemctl restart shmbus
wait_until shmbusctl topic create replicated -r 2
systemctl stop shmbus
kill "$inviter"
wait "$inviter"
sed -i '/^cluster.listener/d' /etc/shmbus/busd.conf
rm /etc/shmbus/token
find /var/lib/shmbus -mindepth 1 -delete
systemctl start shmbus

echo "== use"
# The null runner cannot know that this is a container.
autopkgtest --no-built-binaries --ignore-restrictions=isolation-container "$PWD/" -- null
useradd anna
usermod -aG shmbus anna
shmbusctl topic create kept
echo first | as_anna shmbusctl produce kept

echo "== forward a topic with the template unit"
busd --data /root/center --socket /root/center.sock --config /dev/null --set listeners=127.0.0.1:9194 &
center=$!
install -d -m 750 -g shmbus-forward /etc/shmbus/forward
printf '%s\n' 'OPTIONS=--to 127.0.0.1:9194 --prefix site7.' 'TOPICS=^ke[p]t' >/etc/shmbus/forward/up.conf
shmbusctl acl add shmbus-forward -t 'shmbus-forward.*' -o create,write,read
systemctl start shmbus-forward@up
wait_until shmbusctl --socket /root/center.sock topic describe site7.kept
[ "$(timeout 60 shmbusctl --socket /root/center.sock consume -c 1 site7.kept)" = first ]
kill "$center"
wait "$center"
old_forwarder=$(systemctl show -P MainPID shmbus-forward@up)

echo "== upgrade, with a producer and a consumer running"
mkdir /tmp/newer
for package in "${packages[@]}"; do
    dpkg-deb --raw-extract "build/deb/$package"_*.deb "/tmp/newer/$package"
    sed -i -E 's/^Version: .*/&+1/; s/((libbus0|shmbus) \(= [^)]*)/\1+1/' "/tmp/newer/$package/DEBIAN/control"
    dpkg-deb --build "/tmp/newer/$package" /tmp/newer
done
echo 'num.partitions = 7' >>/etc/shmbus/busd.conf
as_anna shmbusctl consume -c 3 kept >/tmp/consumed &
consumer=$!
exec 3> >(as_anna shmbusctl produce kept)
producer=$!
echo before >&3
wait_until grep -q before /tmp/consumed
old_daemon=$(systemctl show -P MainPID shmbus)
install_from /tmp/newer
systemctl is-active shmbus
[ "$(systemctl show -P MainPID shmbus)" != "$old_daemon" ]
systemctl is-active shmbus-forward@up
[ "$(systemctl show -P MainPID shmbus-forward@up)" != "$old_forwarder" ]
echo after >&3
exec 3>&-
wait "$producer"
wait_until grep -q after /tmp/consumed
wait "$consumer"
[ "$(</tmp/consumed)" = $'first\nbefore\nafter' ]
shmbusctl topic create seven
[[ $(shmbusctl topic describe seven) =~ partition\ count:\ +7 ]]

echo "== remove, and install again"
apt-get -qy remove "${packages[@]}"
[ "$(systemctl show -P ActiveState shmbus)" = inactive ]
[ "$(systemctl show -P ActiveState shmbus-forward@up)" = inactive ]
rm -r /etc/shmbus/forward
[ ! -e /usr/bin/shmbusctl ]
[ -e /etc/shmbus/busd.conf ]
install_from /tmp/newer
[ "$(as_anna shmbusctl consume -e kept)" = "$(</tmp/consumed)" ]

echo "== purge"
apt-get -qy purge "${packages[@]}" | tee /tmp/purged
grep -q 'keeping the topics in /var/lib/shmbus' /tmp/purged
[ -d /var/lib/shmbus/topics/kept-0 ]
[ -z "$(find /etc /run -name 'shmbus*')" ]
systemd_is_intact
