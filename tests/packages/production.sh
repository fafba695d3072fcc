#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Follows docs/one-host.md with the packages in /srv/packages, in the container of bare.sh.
# That calls each phase after a boot of its own, and gives only the first one a network.
#
#     production.sh download | first-boot | second-boot
. "$(dirname "$0")/container.sh"
definitions=/etc/shmbus/definitions.d
programs=(door@doord door@panel door@sensor)

# follow TITLE: runs the commands that a section of the guide gives to root.
follow() {
    local commands
    commands=$(sed -n "/^## $1/,/^## /s/^    host-a# //p" docs/one-host.md)
    [ -n "$commands" ]
    env -C examples/production bash -exc "$commands"
}

# journal UNIT: prints the messages of a unit's processes since this boot.
journal() {
    journalctl --sync
    journalctl --output=cat --boot "_SYSTEMD_UNIT=$1.service"
}

count_replies() {
    journal door@panel | awk '/degrees, the door is/ { n++ } END { print n + 0 }'
}

has_replies() {
    [ "$(count_replies)" -ge "$1" ]
}

replies_directly() {
    [[ $(shmbusctl client list) =~ door\.replies\.panel\ +write\ +direct ]]
}

# expect_progress: new readings reach the panel, its calls are answered in shared memory by the
# hardened server, and no program has failed.
expect_progress() {
    local unit
    wait_until has_replies $(($(count_replies) + 2))
    wait_until replies_directly
    for unit in "${programs[@]}"; do
        [ "$(systemctl show -P NRestarts "$unit")" = 0 ]
    done
    wait_until shmbusctl health
}

# expect_no_warning: the programs have printed nothing but the readings since this boot.
expect_no_warning() {
    local unit
    for unit in "${programs[@]}"; do
        journal "$unit" | awk '!/^reading [0-9]+: / { print; bad = 1 } END { exit bad }'
    done
}

as_stranger() {
    runuser -u stranger -- timeout 60 "$@"
}

as_kiosk() {
    runuser -u kiosk -G shmbus -- timeout 60 shmbusctl "$@"
}

# pose_as_panel: the kiosk sends a request with the panel's name, and prints the error. That takes
# a raw client, because libbus would drop the header.
pose_as_panel() {
    top_srcdir=. top_builddir=. PYTHONPATH=tests/lib:tests/system/lib python3 -B - <<'END'
import grp, pwd, harness, kafka_wire

with harness.as_user(pwd.getpwnam("kiosk").pw_uid, grp.getgrnam("shmbus").gr_gid):
    client = kafka_wire.Client("/run/shmbus/bus.sock")
print(client.produce_headers("door", "open", [("bus_user", "panel")]))
END
}

# expect_denied ARGUMENT…: shmbusctl fails for the stranger, and points to the definitions.
expect_denied() {
    local output
    if output=$(as_stranger shmbusctl "$@" 2>&1 <<<record); then
        echo "the stranger may run shmbusctl $*" && false
    fi
    [[ $output == *'shmbus-definitions(5)'* ]] || { echo "$output" && false; }
}

expect_closed() {
    expect_denied produce readings
    expect_denied consume -e readings
    expect_denied request door open
    expect_denied reply door -- echo forged
}

expect_failed_reload() {
    if systemctl reload shmbus; then
        echo "the reload has not failed" && false
    fi
    systemctl is-active shmbus
}

has_topic() {
    shmbusctl topic describe "$1" >/dev/null 2>&1
}

# make_newer: copies the packages to /srv/newer with a higher version. Their contents are the same,
# because lifecycle.sh already upgrades to other programs.
make_newer() {
    local package version unpacked=/tmp/unpacked
    mkdir /srv/newer
    for package in /srv/packages/*.deb; do
        version=$(dpkg-deb --field "$package" Version)
        dpkg-deb --raw-extract "$package" "$unpacked"
        sed -i -E "s/^Version: .*/&+1/; s/\(= $version\)/(= $version+1)/g" "$unpacked/DEBIAN/control"
        dpkg-deb -Znone --build "$unpacked" /srv/newer
        rm -r "$unpacked"
    done
}

download() {
    apt-get -q update
    apt-get -qy --no-install-recommends --download-only install /srv/packages/*.deb
    make_newer

    # The protections of a unit mount a new /proc, which shows this machine's boot id again.
    local boot_id=/proc/sys/kernel/random/boot_id
    echo "C /run/boot_id 0444 - - - $boot_id" >/etc/tmpfiles.d/boot_id.conf
    mkdir /etc/systemd/system/shmbus.service.d
    printf '[Service]\nBindReadOnlyPaths=/run/boot_id:%s\n' "$boot_id" \
        >/etc/systemd/system/shmbus.service.d/container.conf
}

first_boot() {
    echo "== install, and follow the guide"
    apt-get -qy --no-install-recommends install /srv/packages/*.deb
    [ -d "$definitions" ]
    [ -e /usr/share/man/man5/shmbus-definitions.5.gz ]
    follow 'Three programs'
    systemd-analyze verify --man=no shmbus.service door@panel.service
    expect_progress

    follow 'A monitor'
    follow 'Changing the definitions'

    useradd --groups shmbus,shmbus-direct stranger
    expect_closed
    expect_denied produce missing
    expect_denied request missing open

    echo "== a listed caller can neither pose as the panel, nor read its replies"
    [ "$(as_kiosk request door status)" = 'the door works' ]
    [[ $(as_kiosk consume -e door.replies.panel 2>&1) == *'not authorized'* ]]
    [[ $(pose_as_panel) == *'header bus_user'* ]]
    [[ $(as_kiosk consume -e door.replies) != *'the door is'* ]]

    echo "== a reload grants a right, and revokes it"
    cp "$definitions/door.conf" /tmp/door.conf
    sed -i 's/^readers = .*/&, user:stranger/' "$definitions/door.conf"
    systemctl reload shmbus
    as_stranger shmbusctl consume -c 1 readings
    cp /tmp/door.conf "$definitions/door.conf"
    systemctl reload shmbus
    expect_closed
    [ -z "$(shmbusctl apply)" ]

    echo "== a file in /etc replaces or disables that of a package"
    mkdir -p /usr/lib/shmbus/definitions.d
    for name in kept replaced disabled; do
        echo "[topic $name]" >"/usr/lib/shmbus/definitions.d/$name.conf"
    done
    echo '[topic replacement]' >"$definitions/replaced.conf"
    ln -s /dev/null "$definitions/disabled.conf"
    [ "$(shmbusctl apply)" = $'topic kept: created\ntopic replacement: created' ]

    echo "== a bad file fails the reload, but neither the other files nor a start"
    printf '[topic bad]\nnonsense\n' >"$definitions/bad.conf"
    echo '[topic good]' >"$definitions/good.conf"
    expect_failed_reload
    has_topic good
    [[ $(journal shmbus) == *'busd.conf was reloaded'* ]]
    [[ $(journal shmbus) == *"$definitions/bad.conf:2: "* ]]
    expect_progress
    expect_no_warning

    echo "== upgrade, with the programs running"
    echo '[topic upgraded]' >"$definitions/upgraded.conf"
    old_daemon=$(systemctl show -P MainPID shmbus)
    apt-get -qy --no-install-recommends install /srv/newer/*.deb
    [[ $(dpkg-query -W -f '${Version}' shmbus) == *+1 ]]
    [ "$(systemctl show -P MainPID shmbus)" != "$old_daemon" ]
    has_topic upgraded
    expect_progress

    # After the reboot, this unit fails unless the service has created its topic first.
    printf '[topic booted]\nreaders = user:early\n' >"$definitions/booted.conf"
    useradd --system early
    printf '%s\n' '[Unit]' After=shmbus.service '[Service]' Type=oneshot RemainAfterExit=yes \
        User=early SupplementaryGroups=shmbus 'ExecStart=shmbusctl consume -e booted' \
        '[Install]' WantedBy=multi-user.target >/etc/systemd/system/early.service
    systemctl enable early
}

second_boot() {
    echo "== after a reboot"
    systemctl is-active early
    [ "$(systemctl show -P NRestarts shmbus)" = 0 ]
    expect_progress
    expect_no_warning
    expect_closed

    # The panel has handled each reading once, in order, since its first start.
    journalctl --output=cat _SYSTEMD_UNIT=door@panel.service |
        awk -F '[ :]' '/^reading / && $2 != count++ { print "unexpected: " $0; bad = 1 } END { exit bad }'

    echo "== the service uses the socket of its configuration"
    systemctl stop "${programs[@]}"
    rm "$definitions/bad.conf"
    echo '[topic moved]' >"$definitions/moved.conf"
    echo 'socket.path = /run/shmbus/other.sock' >>/etc/shmbus/busd.conf
    systemctl restart shmbus
    BUS_SOCKET=/run/shmbus/other.sock has_topic moved
    systemctl reload shmbus

    echo "== a file that cannot be read to its end delays the start only until the time limit"
    ln -s /dev/ptmx "$definitions/endless.conf" # a new terminal, to which no process writes
    systemctl restart shmbus
    [[ $(journal shmbus) == *'reached the time limit'* ]]
    [ "$(systemctl show -P NRestarts shmbus)" = 0 ]
}

systemctl is-system-running --wait || true # a container may be "degraded"
[ "$1" = download ] || [ "$(ls /sys/class/net)" = lo ]
"${1/-/_}"
