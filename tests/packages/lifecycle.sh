#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Installs, uses, upgrades, removes and purges the packages, in the container of bare.sh.
#
#     lifecycle.sh OLD NEW    the directories of the packages, and of those that newer.sh has built
. "$(dirname "$0")/container.sh"
old=$1 new=$2
mapfile -t packages < <(sed -n 's/^Package: //p' debian/control)

# install_from DIRECTORY: installs the packages in that directory.
install_from() {
    apt-get -qy install "$1"/*.deb
}

# has_replaced PID: the service runs again, in another process.
has_replaced() {
    [ "$(systemctl show -P MainPID shmbus)" != "$1" ] && systemctl is-active --quiet shmbus
}

as_anna() {
    runuser -u anna -- "$@"
}

echo "== install"
install_from "$old"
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
useradd anna
usermod -aG shmbus anna
shmbusctl topic create kept
echo first | as_anna shmbusctl produce kept

echo "== forward a topic with the template unit"
busd --data /root/center --socket /root/center.sock --config /dev/null --set listeners=127.0.0.1:9194 &
center=$!
install -d -m 750 -g shmbus-forward /etc/shmbus/forward
printf '%s\n' 'OPTIONS=--to 127.0.0.1:9194 --prefix site7.' 'TOPICS=^ke[p]t' >/etc/shmbus/forward/up.conf
shmbusctl acl add shmbus-forward -t 'shmbus-forward.*' -o create,write,read,describe-configs --exclusive
systemctl start shmbus-forward@up
wait_until shmbusctl --socket /root/center.sock topic describe site7.kept
[ "$(timeout 60 shmbusctl --socket /root/center.sock consume -c 1 site7.kept)" = first ]
kill "$center"
wait "$center"
old_forwarder=$(systemctl show -P MainPID shmbus-forward@up)

echo "== store a message with Mosquitto's service"
apt-get -qy install mosquitto-clients
shmbusctl topic create sensors -c access.direct=self,user:mosquitto
shmbusctl acl add mosquitto -t 'shmbus-mosquitto.*' -o create,read --exclusive
printf '%s\n' "plugin $(echo /usr/lib/*/shmbus_mosquitto.so)" 'plugin_opt_store sensors/# sensors' \
    'listener 0 /run/mosquitto/socket' 'allow_anonymous true' >/etc/mosquitto/conf.d/shmbus.conf
systemctl restart mosquitto
wait_until mosquitto_pub --unix /run/mosquitto/socket -q 1 -t sensors/boiler -m 61.5
[ "$(shmbusctl consume -e -c 1 sensors)" = 61.5 ]
wait_until grep -q 'storing in topic sensors in place' /var/log/mosquitto/mosquitto.log
wait_until grep -q 'reporting the status' /var/log/mosquitto/mosquitto.log
rm /etc/mosquitto/conf.d/shmbus.conf

echo "== upgrade, with producers, consumers and a worker running"
exec 4> >(timeout 900 python3 tests/packages/clients.py >/tmp/clients)
clients=$!
wait_until grep -qs running /tmp/clients
old_version=$(busd --version)
echo 'num.partitions = 7' >>/etc/shmbus/busd.conf
as_anna shmbusctl consume -c 3 kept >/tmp/consumed &
consumer=$!
exec 3> >(as_anna shmbusctl produce kept)
producer=$!
echo before >&3
wait_until grep -q before /tmp/consumed
old_daemon=$(systemctl show -P MainPID shmbus)
install_from "$new"
[ "$(busd --version)" != "$old_version" ]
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
exec 4>&-
wait "$clients"
cat /tmp/clients
shmbusctl topic create seven
[[ $(shmbusctl topic describe seven) =~ partition\ count:\ +7 ]]

echo "== remove, and install again"
apt-get -qy remove "${packages[@]}"
[ "$(systemctl show -P ActiveState shmbus)" = inactive ]
[ "$(systemctl show -P ActiveState shmbus-forward@up)" = inactive ]
rm -r /etc/shmbus/forward
[ ! -e /usr/bin/shmbusctl ]
[ -e /etc/shmbus/busd.conf ]
install_from "$new"
[ "$(as_anna shmbusctl consume -e kept)" = "$(</tmp/consumed)" ]

echo "== purge"
apt-get -qy purge "${packages[@]}" | tee /tmp/purged
grep -q 'keeping the topics in /var/lib/shmbus' /tmp/purged
[ -d /var/lib/shmbus/topics/kept-0 ]
[ -z "$(find /etc /run -name 'shmbus*')" ]
systemd_is_intact
