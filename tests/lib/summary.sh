#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Prints the summary of `make check`: the slowest tests, the logs of the failed tests, the reasons
# for skipped cases, and then "N passed, N failed, N skipped".
# A test without a result (because the build broke, or the disk was full) counts as failed.
#
# Usage: summary.sh TEST.log...   Run in the build directory. Exits with 1 if anything failed.
set -u

# explanation LOG: prints the part of a log that says why the test has failed. That is the report of
# pytest, of which the first failures matter most, or else the end without the cases that passed.
explanation() {
    if grep -aqE '^=+ (ERRORS|FAILURES) =+$' "$1"; then
        LC_ALL=C sed -nE '/^=+ (ERRORS|FAILURES) =+$/,$p' "$1" | head -n 300
    else
        grep -av '^ok - ' "$1" | tail -n 120
    fi
}

if [ $# -gt 1 ]; then
    echo "the slowest tests, with their elapsed and processor time in seconds:"
    grep -sH '^:seconds: ' "${@/%.log/.trs}" | sort -k 2,2nr |
        awk 'NR <= 20 { sub(/\.trs:.*/, "", $1); printf "%6d %6d  %s\n", $2, $3, $1 }'
fi

passed=0 failed=0 bad=() skips=()
for log in "$@"; do
    trs=${log%.log}.trs
    if ! grep -qs '^:global-test-result: ' "$trs"; then
        echo "NO RESULT: ${log%.log}"
        failed=$((failed + 1))
        continue
    fi
    passed=$((passed + $(grep -c '^:test-result: PASS' "$trs")))
    mapfile -t -O "${#skips[@]}" skips < <(sed -n "s|^:test-result: SKIP .* # SKIP \(.*\)|${log%.log}: \1|p" "$trs")
    here=$(grep -c '^:test-result: \(FAIL\|ERROR\|XPASS\)' "$trs")
    failed=$((failed + here))
    if [ "$here" -gt 0 ]; then
        bad+=("$log")
        echo "FAILED: ${log%.log} ($here); from $PWD/$log:"
        explanation "$log" | sed 's/^/  | /'
    fi
done
# Repeat the failures in a few lines, since often only the end of a long output is visible. The
# comments that follow a failed case say why it failed, and how to repeat it.
for log in "${bad[@]}"; do
    {
        sed -n 's/^:test-result: FAIL //p' "${log%.log}.trs" | head -n 10
        LC_ALL=C awk '!/^#/ { after_failure = /^not ok/; next }
            after_failure || /^# failed in /' "$log" | head -n 6
    } | sed "s|^|failed in ${log%.log}: |" | cut -c 1-400
done
[ "${#skips[@]}" -eq 0 ] || printf '%s\n' "${skips[@]}" | sort | uniq -c | sed 's/^ *\([0-9]*\)/skipped \1 in/'
echo "$passed passed, $failed failed, ${#skips[@]} skipped"
[ "$failed" -eq 0 ]
