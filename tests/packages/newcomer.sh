#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the first commands of the README on a new system, as a user who has sudo. bare.sh runs it.
#
#     newcomer.sh SYSTEM    for ubuntu and no-dpkg, it first disguises this Debian
. "$(dirname "$0")/container.sh"

# as_user COMMANDS: runs them in the user's copy of the source.
as_user() {
    runuser --login anna --whitelist-environment=CFLAGS,SHMBUS_JOBS --command "cd shmbus && $1"
}

# Gives Debian 12 those properties of Ubuntu 22.04 that ./quickstart must handle. Its C-Raft is
# already too old.
imitate_ubuntu() {
    printf '%s\n' 'PRETTY_NAME="Ubuntu 22.04 LTS"' ID=ubuntu ID_LIKE=debian 'VERSION_ID="22.04"' \
        VERSION_CODENAME=jammy >/etc/os-release

    # There is no current Debian keyring, no Chart.js 3 and no librdkafka 2.
    rm -f /usr/share/keyrings/debian-archive-* /etc/apt/trusted.gpg.d/*trixie*
    printf '%s\n' 'Package: libjs-chart.js librdkafka-dev' 'Pin: version *' 'Pin-Priority: -1' \
        >/etc/apt/preferences.d/absent

    # No source of apt is a Debian mirror.
    cat >/usr/local/bin/apt-get <<'TEXT'
#!/bin/sh
[ "$1" = indextargets ] || exec /usr/bin/apt-get "$@"
TEXT
    chmod 755 /usr/local/bin/apt-get
}

hide_dpkg() {
    mkdir -p /hidden/bin
    mv /usr/bin/apt* /usr/bin/dpkg* /hidden/bin
    mv /var/lib/dpkg /hidden
}

restore_dpkg() {
    mv /hidden/bin/* /usr/bin
    mv /hidden/dpkg /var/lib
}

# Lets Debian 13 pass for Fedora, and installs exactly what ./quickstart then reports as missing.
# Clang stands for Fedora's newer GCC.
imitate_fedora() {
    local names packages
    printf '%s\n' 'PRETTY_NAME="Fedora Linux"' ID=fedora >/etc/os-release
    hide_dpkg

    names=$(as_user '! ./quickstart check' 2>&1 | sed -n 's/^ *dnf install//p' | tr -d '\n')
    [[ $names == *raft-devel* ]]
    mapfile -t packages < <(awk -v names="$names " '/^[a-z]/ && index(names, " " $3 " ") { print $1 }' \
        packaging/quickstart/packages.txt)

    restore_dpkg
    apt-get -qq --no-install-recommends install "${packages[@]}" clang-22 >/dev/null
    hide_dpkg
}

apt-get -qq update
apt-get -qq install sudo >/dev/null
useradd --create-home --shell /bin/bash anna
echo 'anna ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/anna
cp -a . ~anna/shmbus
chown -R anna: ~anna/shmbus

case $1 in
ubuntu) imitate_ubuntu ;;
no-dpkg) imitate_fedora ;;
esac

# A new machine has no package lists.
find /var/lib/apt/lists -type f -delete
sources=$(grep -r . /etc/apt/sources.list*)

as_user ./quickstart
as_user './quickstart shell -e' <<'TEXT'
man -w shmbusctl
cc -o /tmp/hello examples/hello/hello.c $(pkg-config --cflags --libs libbus)
shmbusctl sandbox -- /tmp/hello
shmbusctl sandbox -- python3 examples/hello/hello.py
TEXT
[ "$1" = no-dpkg ] || as_user './quickstart check'

[ "$(grep -r . /etc/apt/sources.list*)" = "$sources" ]
