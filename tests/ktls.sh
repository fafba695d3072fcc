#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the TLS tests in a small virtual machine whose kernel supports kTLS. Run it manually:
#
#     make check TESTS=tests/ktls.sh [VM_KERNEL=DIR] [VM_TESTS="tests/system/NAME.py ..."]
#
# Requires busybox-static, qemu-system-x86, and a Debian kernel with its modules, either installed
# or unpacked in DIR:
#
#     apt-get download linux-image-VERSION-cloud-amd64    # apt-cache depends linux-image-cloud-amd64
#     dpkg-deb -x linux-image-*.deb DIR
#
# The VM has no disk or network and its CPU is emulated, so a run takes several minutes. Programs,
# libraries and tests are copied from the host.
set -u
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"
top_srcdir=$(realpath "$top_srcdir") # tar strips everything up to a ".."
top_builddir=$(realpath "$top_builddir")

tests=${VM_TESTS:-tests/system/network/tls.py}
kernel=${VM_KERNEL:-}
limit_s=${VM_LIMIT_S:-900}

skip() {
    echo "skipped: $*"
    exit 77
}

qemu=$(command -v qemu-system-x86_64) || skip "qemu-system-x86_64 not found (qemu-system-x86)"
busybox=$(command -v busybox) || skip "busybox not found (busybox-static)"
modules=$(find "$kernel/lib/modules" -name 'tls.ko*' 2>/dev/null | sort -V | tail -n 1)
[ -n "$modules" ] || skip "no kernel in ${kernel:-/} has the tls module"
modules=${modules%/kernel/*}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$root"/{bin,dev,lib/modules,proc,root,run,sys,tmp}

# copy_files PATH…: copies files and directories to the same paths in the VM.
copy_files() {
    tar -ch --exclude='config-*' --exclude='*.a' "$@" 2>/dev/null |
        tar -x -C "$root"
}

# copy_program PATH…: copies programs and their shared libraries.
copy_program() {
    local libraries
    mapfile -t libraries < <(ldd "$@" 2>/dev/null | grep -o '/[^ :]*\.so[^ :]*' | sort -u)
    copy_files "$@" "${libraries[@]}"
}

# Prints the VM's init script, which loads the kernel's crypto modules and runs the tests.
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
    python3 $top_srcdir/tests/lib/run_pytest.py $top_srcdir/\$test
    echo "# exit status \$?"
done
poweroff -f
TEXT
}

cd /
copy_program "$busybox"
for name in $("$busybox" --list); do
    [ -e "$root/bin/$name" ] || ln -s "$busybox" "$root/bin/$name"
done
copy_files /etc/{passwd,group,nsswitch.conf} /usr/lib/ssl/openssl.cnf /usr/lib/python3.*
for name in kcat openssl python3 strace; do
    path=$(PATH=/usr/bin:/bin command -v "$name") && copy_program "$path"
done
copy_program /usr/lib/python3.*/lib-dynload/*.so \
    "$top_builddir"/{busd/busd,tools/busctl/busctl,tests/system/lib/worker,tests/lib/.libs/{fault,ktls}shim.so}
copy_files "$top_srcdir"/tests/{lib,pytest.ini,system}
copy_files /usr/lib/python3/dist-packages/{_pytest,attr,iniconfig,packaging,pluggy,py,pygments,pytest}*
copied=$root/lib/modules/${modules##*/}
mkdir "$copied"
(cd "$modules" && cp -r --parents kernel/{arch/x86/crypto,crypto,lib,net/tls} "$copied")
"$busybox" depmod -b "$root" "${modules##*/}"
init >"$root/init"
chmod +x "$root/init"
(cd "$root" && find . | "$busybox" cpio -o -H newc) >"$work/initramfs" 2>/dev/null

timeout "$limit_s" "$qemu" -cpu max -m 2G -smp 2 -nographic -no-reboot -nic none \
    -kernel "$kernel/boot/vmlinuz-${modules##*/}" -initrd "$work/initramfs" \
    -append "console=ttyS0 quiet panic=-1" </dev/null | sed -u 's|\r||g' | tee "$work/output"
grep -q '^ok - ' "$work/output" && ! grep -q '^not ok\|^# exit status [^0]' "$work/output"
