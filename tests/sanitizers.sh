#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Makes an instrumented build in a subdirectory of the build directory, and runs tests there.
#
#     sanitizers.sh asan | asan-slow | tsan    ASAN_TESTS, ASAN_SLOW_TESTS or TSAN_TESTS
#     sanitizers.sh asan-all | tsan-all        all tests, except those in tests/lib/unsanitized
#     sanitizers.sh fuzz                       libFuzzer drives the fuzz targets
#     sanitizers.sh coverage                   the tests of asan-all, and a report of what they ran
#
# The lists are in tests/suites.mk.
# AddressSanitizer comes with UBSan, and uses clang, so that a second compiler sees the code.
set -eu
top=$(cd "$(dirname "$0")/.." && pwd)
name=${1-}
jobs=${SHMBUS_JOBS:-2}

# For the selections, compiling costs more than running, so they are hardly optimized. -g1 gives
# the line numbers for a report.
case $name in
asan | asan-slow) flags=(--enable-asan CC=clang-22 CFLAGS="-g1 -O0") ;;
asan-all) flags=(--enable-asan CC=clang-22 CFLAGS="-g1 -O1") ;;
tsan) flags=(--enable-tsan CFLAGS="-g1 -Og") ;;
tsan-all) flags=(--enable-tsan CFLAGS="-g1 -O1") ;;
fuzz) flags=(--enable-asan --enable-fuzz CC=clang-22 CFLAGS="-g1 -O0") ;;
coverage) flags=(--enable-coverage CC=clang-22 CFLAGS=-O0) ;;
*) echo "usage: sanitizers.sh asan[-slow|-all] | tsan[-all] | fuzz | coverage" >&2 && exit 2 ;;
esac
[[ $name != asan* || ${SHMBUS_CHECK-} != whole ]] || flags+=(--enable-werror)

export ASAN_OPTIONS=detect_leaks=1:abort_on_error=0:halt_on_error=1
export UBSAN_OPTIONS=print_stacktrace=1
export TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1:suppressions=$top/tests/lib/tsan.supp

# One test runs all fuzz targets in turn, so its time limit must grow with theirs.
fuzzers=("$top"/tests/fuzz/fuzz_*.c)
export SHMBUS_TEST_LIMIT_S=${SHMBUS_TEST_LIMIT_S:-$((1800 + ${#fuzzers[@]} * ${FUZZ_SECONDS:-0}))}

# Debian 12's ThreadSanitizer cannot handle the address randomization of newer kernels.
launcher=(setarch "$(uname -m)" --addr-no-randomize)
[[ $name == tsan* ]] && "${launcher[@]}" true 2>/dev/null || launcher=()

# ./quickstart may have unpacked C-Raft.
export PKG_CONFIG_PATH=$top/build/raft${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}

directory=${name%-slow}
mkdir -p "$directory"
cd "$directory"
[ -f Makefile ] || CONFIG_SHELL=/bin/sh "$top/configure" --quiet "${flags[@]}"

case $name in
*-all)
    make -j"$jobs" all-for-check
    exec "${launcher[@]}" make -j$((2 * jobs)) check-sanitizable
    ;;
coverage)
    make -j"$jobs" all-for-check

    # All processes of one program count in the same file, and the tests run them as several users.
    rm -rf profiles
    mkdir -m 777 profiles
    setfacl --default --modify group::rw,other::rw profiles

    status=0
    make -j$((2 * jobs)) check-sanitizable || status=$?
    "${PYTHON:-python3}" -I "$top/tests/lib/coverage_report.py"
    exit "$status"
    ;;
*)
    list=${name/-/_}
    selection=("check_PROGRAMS=\$(${directory^^}_NEEDS)" "TESTS=\$(${list^^}_TESTS)")
    make -j"$jobs" all-for-check "${selection[@]}"
    exec "${launcher[@]}" make -j$((2 * jobs)) check "${selection[@]}"
    ;;
esac
