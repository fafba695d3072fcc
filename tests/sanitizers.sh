#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Builds with a sanitizer in a subdirectory of the build directory, and runs tests there.
#
#     sanitizers.sh asan | tsan            ASAN_TESTS or TSAN_TESTS of Makefile.am
#     sanitizers.sh asan-all | tsan-all    all tests, except those in tests/lib/unsanitized
#
# AddressSanitizer comes with UBSan, and uses clang, so that a second compiler sees the code. In
# asan-all, libFuzzer drives the fuzz targets.
set -eu
top=$(cd "$(dirname "$0")/.." && pwd)
name=${1-}
jobs=${SHMBUS_JOBS:-2}

# For the selections, compiling costs more than running, so they are hardly optimized. -g1 gives
# the line numbers for a report.
case $name in
asan) flags=(--enable-asan CC=clang CFLAGS="-g1 -O0") ;;
asan-all) flags=(--enable-asan --enable-fuzz CC=clang CFLAGS="-g1 -O1") ;;
tsan) flags=(--enable-tsan CFLAGS="-g1 -Og") ;;
tsan-all) flags=(--enable-tsan CFLAGS="-g1 -O1") ;;
*) echo "usage: sanitizers.sh asan | tsan | asan-all | tsan-all" >&2 && exit 2 ;;
esac
[[ $name != asan* || ${SHMBUS_CHECK-} != whole ]] || flags+=(--enable-werror)

export ASAN_OPTIONS=detect_leaks=1:abort_on_error=0:halt_on_error=1
export UBSAN_OPTIONS=print_stacktrace=1
export TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1:suppressions=$top/tests/lib/tsan.supp
export SHMBUS_TEST_LIMIT_S=${SHMBUS_TEST_LIMIT_S:-1800}

# Debian 12's ThreadSanitizer cannot handle the address randomization of newer kernels.
launcher=(setarch "$(uname -m)" --addr-no-randomize)
[[ $name == tsan* ]] && "${launcher[@]}" true 2>/dev/null || launcher=()

# ./quickstart may have unpacked C-Raft.
export PKG_CONFIG_PATH=$top/build/raft${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}

mkdir -p "$name"
cd "$name"
[ -f Makefile ] || CONFIG_SHELL=/bin/sh "$top/configure" --quiet "${flags[@]}"
if [[ $name == *-all ]]; then
    make -j"$jobs" all-for-check
    exec "${launcher[@]}" make -j$((2 * jobs)) check-sanitizable
fi
selection=("check_PROGRAMS=\$(${name^^}_NEEDS)" "TESTS=\$(${name^^}_TESTS)")
make -j"$jobs" all-for-check "${selection[@]}"
exec "${launcher[@]}" make -j$((2 * jobs)) check "${selection[@]}"
