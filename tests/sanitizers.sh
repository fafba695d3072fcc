#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The tests once more, in builds of their own: ASAN_TESTS with the address and undefined behaviour
# sanitizers (with clang also the fuzz targets, under libFuzzer, and its warnings are errors too),
# TSAN_TESTS with the thread sanitizer. Of the programs for tests only ASAN_NEEDS and TSAN_NEEDS are
# built. make check calls it with these variables; a build that is itself one of them skips.
set -u
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"

if [ "${SANITIZED:-no}" = yes ]; then
    echo "this build has a sanitizer already"
    exit 77
fi
jobs=${SHMBUS_JOBS:-2}
# From within make check: the make in there must not look for the job server of the outer one.
unset MAKEFLAGS MFLAGS MAKELEVEL TESTS TEST_LOGS
rc=0

# step NAME COMMAND…: one case, in the folder $work.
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

# build NAME FLAG…: configures with the flags and builds in the folder $work. Line numbers are all
# that a report needs of what a debugger could know.
build() {
    local name=$1
    shift
    mkdir -p "$work"
    step "$name configures" env CONFIG_SHELL=/bin/sh \
        "$top_srcdir/configure" --quiet CFLAGS="-g1 -O1" "$@" &&
        step "$name builds" make --quiet -j"$jobs" all-for-check "${programs[@]}"
}

# inner COMMAND…: make check, whose cases count as one here; when it fails, all is told, and last
# what failed and where a sanitizer saw it. Tests wait more than they work.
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
export TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1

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
    # The thread sanitizer of Debian 12 wants addresses where an older kernel would put them.
    fixed_addresses=(setarch "$(uname -m)" --addr-no-randomize)
    "${fixed_addresses[@]}" true 2>/dev/null || fixed_addresses=(env)
    tests=$TSAN_TESTS
    step "tsan tests" inner "${fixed_addresses[@]}"
fi
exit "$rc"
