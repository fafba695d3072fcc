#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Reruns tests in separate sanitizer builds: ASAN_TESTS with AddressSanitizer and UBSan, and
# TSAN_TESTS with ThreadSanitizer. If clang is installed, the ASan build uses it, treats warnings as
# errors and runs the fuzz targets under libFuzzer. Only the test programs in ASAN_NEEDS and
# TSAN_NEEDS are built. make check sets these variables. Skipped inside a sanitizer build.
set -u
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"

if [ "${SANITIZED:-no}" = yes ]; then
    echo "this build already uses a sanitizer"
    exit 77
fi
jobs=${SHMBUS_JOBS:-2}
# We run inside make check; keep the inner make from using the outer job server.
unset MAKEFLAGS MFLAGS MAKELEVEL TESTS TEST_LOGS
export SHMBUS_TEST_LIMIT_S=1800 # for each inner test
rc=0

# step NAME COMMAND…: runs COMMAND in $work as one test case.
step() {
    local name=$1
    shift
    echo "# $name: $*"
    if (cd "$work" && "$@"); then
        echo "ok - $name"
    else
        echo "not ok - $name"
        rc=1
        return 1
    fi
}

# build NAME FLAG…: configures with the flags and builds in $work. -g1 is enough, since
# sanitizer reports need only line numbers.
build() {
    local name=$1
    shift
    mkdir -p "$work"
    step "$name configures" env CONFIG_SHELL=/bin/sh \
        "$top_srcdir/configure" --quiet CFLAGS="-g1 -O1" "$@" &&
        step "$name builds" make --quiet -j"$jobs" all-for-check "${programs[@]}"
}

# inner COMMAND…: runs make check as a single case. On failure, prints the whole log and then
# the failed tests and sanitizer summaries. Uses twice the jobs because tests mostly wait.
inner() {
    local status
    "$@" make -j$((2 * jobs)) check TESTS="$tests" "${programs[@]}" >inner.log 2>&1
    status=$?
    if [ "$status" -ne 0 ]; then
        sed 's/^/#   /' inner.log
        grep -a '^FAILED: \|^failed in \|SUMMARY: .*Sanitizer' inner.log | sed 's/^/# /'
    else
        tail -n 3 inner.log | sed 's/^/# /'
    fi
    return "$status"
}

export ASAN_OPTIONS=detect_leaks=1:abort_on_error=0:halt_on_error=1
export UBSAN_OPTIONS=print_stacktrace=1
export TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1:suppressions=$top_srcdir/tests/lib/tsan.supp

work=$top_builddir/asan
programs=(check_PROGRAMS="$ASAN_NEEDS")
asan_flags=(--enable-asan)
if command -v clang >/dev/null; then
    asan_flags+=(--enable-fuzz --enable-werror CC=clang)
fi
if build asan "${asan_flags[@]}"; then
    tests=$ASAN_TESTS
    step "asan tests" inner env
fi

work=$top_builddir/tsan
programs=(check_PROGRAMS="$TSAN_NEEDS")
if build tsan --enable-tsan; then
    # Debian 12's ThreadSanitizer cannot handle the address randomization of newer kernels.
    fixed_addresses=(setarch "$(uname -m)" --addr-no-randomize)
    "${fixed_addresses[@]}" true 2>/dev/null || fixed_addresses=(env)
    tests=$TSAN_TESTS
    step "tsan tests" inner "${fixed_addresses[@]}"
fi
exit "$rc"
