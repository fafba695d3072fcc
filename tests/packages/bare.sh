#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Bootstraps a minimal Debian from this machine's mirror, boots it in a container, and runs
# from_source.sh there on a copy of the last commit. Needs root, 3 GB in /var/tmp, and the packages
# debootstrap and systemd-container. `make soak-long` runs it.
#
#     tests/packages/bare.sh [--release | --readme] [SYSTEM...]    by default, bookworm and trixie
#
# With --release, it runs from_release.sh on the files that `./quickstart check files` has built.
# With --readme, it runs newcomer.sh. SYSTEM is a codename of Debian, or with --readme also one of
# the imitations "ubuntu" and "no-dpkg".
#
#     tests/packages/bare.sh --production DIRECTORY [SYSTEM...]
#
# This runs production.sh on the packages in DIRECTORY, without a network and across a reboot.
#
# SHMBUS_JOBS, CFLAGS and DEB_BUILD_OPTIONS are passed on. A system that fails is kept.
set -euo pipefail
top=$(cd "$(dirname "$0")/../.." && pwd)

fail() {
    echo "bare.sh: $*" >&2
    exit 1
}

# boot [OPTION…]: runs the system in $root until it shuts down, in a mount namespace of its own.
# Debian 13 needs cgroup v2, which this machine may not have mounted, and a cgroup to manage.
boot() {
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    local outer
    outer=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
    mkdir "$outer/${root##*/}"
    (
        echo "$BASHPID" >"$outer/${root##*/}/cgroup.procs"
        exec systemd-nspawn --quiet --directory="$root" --register=no --keep-unit --boot \
            --link-journal=no --console=read-only --resolv-conf=copy-host "$@"
    ) &
    echo $! >"$root.pid"
    wait $! || true
    find "$outer/${root##*/}" -depth -type d -exec rmdir {} +
}

# find_init: sets `init` to the pid of the container's systemd, once that accepts commands.
find_init() {
    init=$(pgrep --parent "$(<"$root.pid")" --exact systemd) &&
        [ -S "/proc/$init/root/run/systemd/private" ]
}

# inside COMMAND…: runs a command in the container, as root.
inside() {
    nsenter --target "$init" --all env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 "$@"
}

# start [OPTION…]: boots the system in the background, with these options of systemd-nspawn.
start() {
    root=$root unshare --mount bash -euc "$(declare -f boot); boot \"\$@\"" boot "$@" \
        >>"$root.log" 2>&1 </dev/null &
    wait_until find_init 2>/dev/null || fail "the container did not boot; see $root.log"
}

# run_script ARGUMENT: runs $script in the container.
run_script() {
    local settings=() name
    for name in SHMBUS_JOBS CFLAGS DEB_BUILD_OPTIONS; do
        [ -z "${!name-}" ] || settings+=("$name=${!name}")
    done
    inside "${settings[@]}" "/root/shmbus/tests/packages/$script" "$1" || fail "$1 failed in $root"
}

shut_down() {
    [ ! -s "$root.pid" ] || kill "$(<"$root.pid")" || true
    wait
    rm -f "$root.pid"
}

# sources: prints a tar archive of the last commit, or of the unpacked release tarball.
sources() {
    if [ -e "$top/.git" ]; then
        git -C "$top" archive HEAD
    else
        tar -C "$top" --exclude=./build -c .
    fi
}

# find_mirror LABEL: prints this machine's mirror of the archive with that label.
find_mirror() {
    # shellcheck disable=SC2016 # apt-get expands it
    apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' "Label: $1" | sed -n 1p |
        grep . || fail "apt knows no mirror of $1; run apt-get update"
}

prove() {
    local -A base=([ubuntu]=bookworm [no-dpkg]=trixie)
    local codename=${base[$1]-$1}
    [[ $codename == "$1" || $script == newcomer.sh ]] || fail "the imitation $1 needs --readme"

    root=$(mktemp -d "/var/tmp/shmbus-$1-XXXXXX")
    chmod 755 "$root"
    echo "== bootstrapping $1 in $root"
    debootstrap --variant=minbase --include=systemd-sysv "$codename" "$root" "$mirror" >"$root.log" ||
        fail "debootstrap failed; see $root.log"
    # The mirror may be behind a proxy, or be a snapshot.
    apt-config dump | sed -nE '/^Acquire::(Check-|https?::Proxy)/p' >"$root/etc/apt/apt.conf.d/50host"

    # As the installer of Debian would. Debian 12 has clang-22 only among its security updates.
    echo "127.0.0.1 localhost" >"$root/etc/hosts"
    echo "deb $security_mirror $codename-security main" >>"$root/etc/apt/sources.list"

    mkdir "$root/root/shmbus"
    sources | tar -x -C "$root/root/shmbus"
    [ "$script" != from_release.sh ] ||
        (cd "$top" && cp -r --parents build/release build/{newer,previous}/*.deb "$root/root/shmbus")

    trap shut_down EXIT
    start
    if [ "$script" = production.sh ]; then
        install -D -t "$root/srv/packages" "$packages"/{shmbus,libbus0,python3-shmbus}_*.deb
        run_script download
        for phase in first-boot second-boot; do
            shut_down
            start --private-network
            run_script "$phase"
        done
    else
        run_script "$1"
    fi
    shut_down
    rm -rf --one-file-system "$root" "$root.log"
    echo "== $1 passed"
}

. "$top/tests/lib/waiting.sh"
[ "$(id -u)" -eq 0 ] || fail "run this as root"
type debootstrap systemd-nspawn pgrep >/dev/null ||
    fail "apt-get install debootstrap procps systemd-container"
mirror=$(find_mirror Debian)
security_mirror=$(find_mirror Debian-Security)
script=from_source.sh
case ${1-} in
--release) script=from_release.sh && shift ;;
--readme) script=newcomer.sh && shift ;;
--production) script=production.sh packages=${2:?--production needs a directory} && shift 2 ;;
esac
[ $# -gt 0 ] || set -- bookworm trixie
for system in "$@"; do
    prove "$system"
done
