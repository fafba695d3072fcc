#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs each target in FUZZ_TARGETS on its corpus. With libFuzzer (configure --enable-fuzz), each
# target is fuzzed for FUZZ_SECONDS; otherwise each corpus input is replayed once.
#
# The inputs that reach new code are kept in tests/fuzz/found in the build directory, or in
# FUZZ_FOUND, so that each run continues where the last one stopped.
#
# An input that crashes a target is saved in tests/fuzz/broken in the build directory. Add it to
# the corpus together with the fix.
set -u
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"

seconds=${FUZZ_SECONDS:-5}
[ -n "${FUZZ_TARGETS:-}" ] || { echo "no fuzz targets" && exit 77; }
mkdir -p "$top_builddir/tests/fuzz/broken"
found=${FUZZ_FOUND:-$top_builddir/tests/fuzz/found}

rc=0
for target in $FUZZ_TARGETS; do
    name=${target##*/fuzz_}
    corpus=$top_srcdir/tests/fuzz/corpus/$name
    mkdir -p "$found/$name"
    if [ ! -d "$corpus" ]; then
        echo "not ok - fuzz $name: the corpus $corpus is missing"
        rc=1
        continue
    fi
    # libFuzzer writes new inputs to the first directory, so the source tree is not modified.
    if "$top_builddir/$target" -max_total_time="$seconds" -timeout=10 -rss_limit_mb=2048 \
        -max_len=65536 -print_final_stats=1 -verbosity=0 \
        -artifact_prefix="$top_builddir/tests/fuzz/broken/$name-" "$found/$name" "$corpus"; then
        echo "ok - fuzz $name"
    else
        echo "not ok - fuzz $name"
        rc=1
    fi
done
exit "$rc"
