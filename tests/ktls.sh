#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The tests of TLS under a kernel that can encrypt (kTLS), in a small virtual machine: by hand, with
#
#     make check TESTS=tests/ktls.sh [VM_KERNEL=FOLDER] [VM_TESTS="tests/system/NAME.py ..."]
#
# It needs busybox-static, qemu-system-x86, and a kernel of Debian with its modules, installed or
# only unpacked in FOLDER:
#
#     apt-get download linux-image-VERSION-cloud-amd64    # apt-cache depends linux-image-cloud-amd64
#     dpkg-deb -x linux-image-*.deb FOLDER
#
# The machine has neither disk nor network, and its processor is emulated: it takes some minutes.
# What it has is what this one has, copied: programs, libraries, tests.
set -u
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"
top_srcdir=$(realpath "$top_srcdir") # tar cuts off what stands before ".."
top_builddir=$(realpath "$top_builddir")

tests=${VM_TESTS:-tests/system/network/tls.py}
kernel=${VM_KERNEL:-}
limit_s=${VM_LIMIT_S:-900}

skip() {
    echo "skipped: $*"
    exit 77
}

qemu=$(command -v qemu-system-x86_64) || skip "there is no qemu-system-x86_64 (qemu-system-x86)"
busybox=$(command -v busybox) || skip "there is no busybox (busybox-static)"
modules=$(find "$kernel/lib/modules" -name 'tls.ko*' 2>/dev/null | sort -V | tail -n 1)
[ -n "$modules" ] || skip "no kernel in ${kernel:-/} has the module tls"
modules=${modules%/kernel/*}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$root"/{bin,dev,lib/modules,proc,root,run,sys,tmp}

# take PATH…: copies files and folders to where they are here.
take() {
    tar -ch --exclude='config-*' --exclude='*.a' "$@" 2>/dev/null |
        tar -x -C "$root"
}

# program PATH…: with the libraries that it needs.
program() {
    local libraries
    mapfile -t libraries < <(ldd "$@" 2>/dev/null | grep -o '/[^ :]*\.so[^ :]*' | sort -u)
    take "$@" "${libraries[@]}"
}

# The machine's first program: the tests, with the crypto of the kernel at hand.
init() {
    cat <<TEXT
#!/bin/busybox sh
export PATH=/bin:/usr/bin TMPDIR=/run top_srcdir=$top_srcdir top_builddir=$top_builddir
export PYTHONPATH=$top_srcdir/tests/system/lib:$top_srcdir/tests/lib
mount -t proc proc /proc
mount -t devtmpfs dev /dev
mkdir /dev/shm
mount -t tmpfs shm /dev/shm
mount -t tmpfs run /run
ln -s /proc/self/fd /dev/fd
ip link set lo up
modprobe aesni_intel
modprobe tls
for test in $tests; do
    echo "# \$test"
    python3 $top_srcdir/\$test
    echo "# exit status \$?"
done
poweroff -f
TEXT
}

cd /
program "$busybox"
for name in $("$busybox" --list); do
    [ -e "$root/bin/$name" ] || ln -s "$busybox" "$root/bin/$name"
done
take /etc/{passwd,group,nsswitch.conf} /usr/lib/ssl/openssl.cnf /usr/lib/python3.*
for name in kcat openssl python3 strace; do
    path=$(PATH=/usr/bin:/bin command -v "$name") && program "$path"
done
program /usr/lib/python3.*/lib-dynload/*.so \
    "$top_builddir"/{busd/busd,tools/busctl/busctl,tests/system/lib/worker,tests/lib/.libs/faultshim.so}
take "$top_srcdir"/tests/{lib,system}
copied=$root/lib/modules/${modules##*/}
mkdir "$copied"
(cd "$modules" && cp -r --parents kernel/{arch/x86/crypto,crypto,lib,net/tls} "$copied")
"$busybox" depmod -b "$root" "${modules##*/}"
init >"$root/init"
chmod +x "$root/init"
(cd "$root" && find . | "$busybox" cpio -o -H newc) >"$work/initramfs" 2>/dev/null

timeout "$limit_s" "$qemu" -cpu max -m 2G -smp 2 -nographic -no-reboot -nic none \
    -kernel "$kernel/boot/vmlinuz-${modules##*/}" -initrd "$work/initramfs" \
    -append "console=ttyS0 quiet panic=-1" </dev/null | sed -u 's|\r||g' | tee "$work/told"
grep -q '^ok - ' "$work/told" && ! grep -q '^not ok\|^# exit status [^0]' "$work/told"
