#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Prints the summary of `make check`: the logs of the failed tests, then "N passed, N failed".
# A test without a result (because the build broke before it ran) counts as failed.
#
# Usage: summary.sh TEST.log...   Run in the build directory. Exits with 1 if anything failed.
set -u

passed=0 failed=0 skipped=0 bad=()
for log in "$@"; do
    trs=${log%.log}.trs
    if [ ! -f "$trs" ]; then
        echo "NOT RUN: ${log%.log}"
        failed=$((failed + 1))
        continue
    fi
    passed=$((passed + $(grep -c '^:test-result: PASS' "$trs")))
    skipped=$((skipped + $(grep -c '^:test-result: SKIP' "$trs")))
    here=$(grep -c '^:test-result: \(FAIL\|ERROR\|XPASS\)' "$trs")
    failed=$((failed + here))
    if [ "$here" -gt 0 ]; then
        bad+=("$log")
        echo "FAILED: ${log%.log} ($here); the end of $PWD/$log:"
        grep -a '^not ok' "$log" | head -n 40 | sed 's/^/    /'
        tail -n 80 "$log" | sed 's/^/  | /'
    fi
    sed -n 's/^:test-result: SKIP \(.*\)/skipped: \1/p' "$trs"
done
# Repeat the failures briefly, since often only the end of a long output is visible. The comments
# that follow a failed case, such as a traceback, say why it failed.
for log in "${bad[@]}"; do
    LC_ALL=C awk '!/^#/ { after_failure = /^not ok/ } after_failure || /^# failed in /' "$log" |
        head -n 30 | sed "s|^|failed in ${log%.log}: |" | cut -c 1-400
done
[ "$skipped" -eq 0 ] || echo "skipped cases: $skipped"
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
