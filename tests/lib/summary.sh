#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Prints the summary of `make check`: the slowest tests, the logs of the failed tests, the reasons
# for skipped cases, and then "N passed, N failed, N skipped".
# A test without a result (because the build broke, or the disk was full) counts as failed.
#
# Usage: summary.sh TEST.log...   Run in the build directory. Exits with 1 if anything failed.
set -u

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
        echo "FAILED: ${log%.log} ($here); the end of $PWD/$log:"
        tail -n 80 "$log" | sed 's/^/  | /'
    fi
done
# Repeat the failures in a few lines, since often only the end of a long output is visible. The
# comments that follow a failed case say why it failed; of a traceback, the line numbers suffice.
for log in "${bad[@]}"; do
    {
        sed -n 's/^:test-result: FAIL //p' "${log%.log}.trs" | head -n 10
        LC_ALL=C awk '!/^#/ { after_failure = /^not ok/; next }
            !after_failure && !/^# failed in / || /^# Traceback/ { next }
            /^#   File "/ { gsub(/.*\/|",/, "", $3); frames = frames $3 ":" $5 " "; next }
            frames && /^#    / { next }
            { print frames $0; frames = "" }' "$log" | head -n 5
    } | sed "s|^|failed in ${log%.log}: |" | cut -c 1-400
done
[ "${#skips[@]}" -eq 0 ] || printf '%s\n' "${skips[@]}" | sort | uniq -c | sed 's/^ *\([0-9]*\)/skipped \1 in/'
echo "$passed passed, $failed failed, ${#skips[@]} skipped"
[ "$failed" -eq 0 ]
