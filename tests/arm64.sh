#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Cross-builds the arm64 packages of the last commit, and tests them in qemu on Debian's kernels:
# both demonstrations with pages of 4 and 16 KiB, and the unit tests with 16 KiB. Needs root and
# debootstrap, and installs all else in a Debian 13 in /var/cache/shmbus-arm64. `make soak-long` runs it.
#
#     tests/arm64.sh            runs all steps, and removes that directory if they pass
#     tests/arm64.sh STEP...    runs some of the steps bootstrap, build, 4k and 16k, and keeps it
#
# SHMBUS_ARM64_TESTS selects the tests: "demo", "demo-cluster", and names in tests/unit/suites.def.
# SHMBUS_JOBS is the number of compilers.
#
# qemu-user would be faster, but has no robust futexes. qemu does not reorder memory accesses as
# arm64 does; tests/model/litmus.sh covers that.
set -euo pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
root=/var/cache/shmbus-arm64

fail() {
    echo "arm64.sh: $*" >&2
    exit 1
}

# inside FUNCTION [ARGUMENT…]: runs a function of this script in $root. No process or mount outlasts it.
inside() {
    unshare --pid --kill-child --root="$root" --mount-proc \
        env -i PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive \
        bash -euo pipefail -c "$(declare -f); \"\$@\"" arm64.sh "$@" </dev/null
}

# ---- inside $root -------------------------------------------------------------------------------

# The guest's kernels and shell are only unpacked, because their installation runs arm64 programs.
install_tools() {
    dpkg --add-architecture arm64
    apt-get update
    apt-get install cpio crossbuild-essential-arm64 e2fsprogs kmod libcunit1-dev:arm64 qemu-system-arm
    cd /tmp
    unpack busybox-static:arm64 /busybox
    unpack "$(dependency_of linux-image-arm64:arm64)" /4k
    unpack "$(dependency_of linux-image-arm64-16k:arm64)" /16k
}

dependency_of() {
    apt-cache depends "$1" | sed -n 's/^ *Depends: //p'
}

# unpack PACKAGE DIRECTORY
unpack() {
    apt-get download "$1"
    dpkg-deb --extract "${1%:*}"_*.deb "$2"
    rm "${1%:*}"_*.deb
}

# cross_build JOBS: the unit tests link the objects that were compiled for the packages.
cross_build() {
    cd /build/shmbus
    apt-get build-dep --host-architecture arm64 -P cross,nocheck ./
    DEB_BUILD_OPTIONS=nocheck dpkg-buildpackage --no-sign -b -a arm64 -P cross,nocheck -J"$1"
    make -C obj -j"$1" tests/unit/unit
}

# guest_init PAGE_KIB TEST…: process 1 of the guest, in busybox's shell.
guest_init() {
    export PATH=/usr/sbin:/usr/bin:/bin
    /bin/busybox --install -s /bin
    mount -t proc proc /proc
    mount -t sysfs sysfs /sys
    mount -t devtmpfs dev /dev
    mkdir /dev/pts /dev/shm
    mount -t devpts pts /dev/pts
    mount -t tmpfs shm /dev/shm
    for module in /modules/*; do
        insmod "$module"
    done
    ip link set lo up
    status=passed
    mount -t ext4 /dev/vda /tmp && mount --bind /tmp /var/tmp || status=failed
    echo "# Linux $(uname -rm), $(grep -m 1 KernelPageSize /proc/self/smaps)"
    grep -q "^KernelPageSize: *$1 kB" /proc/self/smaps || status=failed
    shift
    for test; do
        case $test in
        demo) set -- demo /usr/sbin/busd /input ;;
        demo-cluster) set -- demo --cluster /usr/sbin/busd /input ;;
        *) set -- unit "$test" ;;
        esac
        busybox time -f "# $test took %e s" timeout -s KILL 3600 "$@" && continue
        echo "not ok - $test"
        status=failed
    done
    tail -n 50 /var/tmp/shmbus-demo-*/busd.log 2>/dev/null
    echo "# the guest $status"
    poweroff -f
}

# make_initramfs STEP TEST…: prints an archive with the packages' files, the tests and their libraries.
make_initramfs() {
    local guest=/$1/guest version package number=10 module
    rm -rf "$guest"
    mkdir -p "$guest"/{bin,dev,modules,proc,sys,tmp,usr/lib,var/tmp}
    ln -s usr/lib "$guest/lib"
    for package in /build/*.deb; do
        dpkg-deb --extract "$package" "$guest"
    done
    cp -a --parents /usr/lib/ld-linux-aarch64.so.1 /usr/lib/aarch64-linux-gnu/*.so* "$guest"
    cp /busybox/usr/bin/busybox /build/shmbus/obj/{tests/unit/unit,tools/demo/demo} "$guest/bin"
    cp /var/lib/dpkg/status "$guest/input"

    version=$(ls "/$1/usr/lib/modules")
    depmod --basedir "/$1/usr" "$version"
    modprobe --dirname "/$1/usr" --set-version "$version" --show-depends --all ext4 tcp_diag virtio_blk |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
        number=$((number + 1))
        xzcat "$module" >"$guest/modules/$number.ko"
    done

    printf '%s\n' '#!/bin/busybox sh' "$(declare -f guest_init)" "guest_init ${1%k} ${*:2}" >"$guest/init"
    chmod +x "$guest/init"
    (cd "$guest" && find . | cpio --quiet --create --format=newc)
}

# boot STEP TEST…: this CPU has pages of 16 KiB, and no pointer authentication, which is slow in qemu.
boot() {
    make_initramfs "$@" >"/$1/initramfs"
    mkfs.ext4 -q -F "/$1/disk" 16G
    qemu-system-aarch64 -machine virt -cpu neoverse-n1 -smp 2 -m 4G -nographic -no-reboot -nic none \
        -drive "file=/$1/disk,format=raw,if=virtio,cache=unsafe" -initrd "/$1/initramfs" \
        -kernel "/$1"/boot/vmlinuz-* -append "quiet panic=-1 mitigations=off" |
        sed -u 's/\r//g' | tee "/$1/log"
    rm "/$1/disk"
    grep -qx '# the guest passed' "/$1/log"
}

# ---- the steps ----------------------------------------------------------------------------------

bootstrap() {
    type debootstrap >/dev/null || fail "apt-get install debootstrap"
    local mirror
    # shellcheck disable=SC2016 # apt-get expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || fail "apt knows no Debian mirror; run apt-get update"
    rm -rf --one-file-system "$root"
    unshare --mount debootstrap --variant=minbase trixie "$root" "$mirror"
    {
        # The mirror may be behind a proxy, or be a snapshot.
        apt-config dump | sed -nE '/^Acquire::(Check-|https?::Proxy)/p'
        echo 'APT::Get::Assume-Yes true; APT::Install-Recommends false;'
    } >"$root/etc/apt/apt.conf.d/50host"
    inside install_tools
}

build() {
    [ -d "$root/16k" ] || fail "run the step bootstrap first"
    rm -rf "$root/build"
    mkdir -p "$root/build/shmbus"
    if [ -e "$top/.git" ]; then
        git -C "$top" archive HEAD
    else
        tar -C "$top" --exclude=./build -c .
    fi | tar -x -C "$root/build/shmbus"
    inside cross_build "${SHMBUS_JOBS:-$(nproc)}"
}

# run_tests STEP
run_tests() {
    [ -e "$root/build/shmbus/obj/tests/unit/unit" ] || fail "run the step build first"
    local suites='' tests
    [ "$1" = 4k ] || suites=$(sed -n 's/^X(\(.*\))$/\1/p' "$root/build/shmbus/tests/unit/suites.def" | xargs)
    read -ra tests <<<"${SHMBUS_ARM64_TESTS:-demo demo-cluster $suites}"
    inside boot "$1" "${tests[@]}" || fail "the step $1 failed; see \"not ok\" in $root/$1/log"
}

[ "$(id -u)" -eq 0 ] || fail "run this as root"
steps=("$@")
[ $# -gt 0 ] || steps=(bootstrap build 16k 4k)
for step in "${steps[@]}"; do
    echo "== arm64: $step"
    case $step in
    bootstrap | build) "$step" ;;
    4k | 16k) run_tests "$step" ;;
    *) fail "unknown step '$step': expected bootstrap, build, 4k or 16k" ;;
    esac
done
[ $# -gt 0 ] || rm -rf --one-file-system "$root"
echo "== arm64: ${steps[*]} passed"
