#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Test driver for automake: runs one test under a time limit, saves its output, and writes the
# results that `make check` counts.
#
# A test may print one line per case, "ok - name" (optionally followed by "# SKIP reason") or
# "not ok - name"; each counts as a separate result. A test that prints no such line is a single
# case, and its exit status decides: 0 passed, 77 skipped (its last line is the reason), anything
# else failed. For the Python tests, pytest_shmbus.py prints these lines. They and the unit tests
# must also print the plan "1..N", which shows that they did not exit early.
#
# SHMBUS_CHECK=whole   a skipped case fails, unless expected_skips lists the reason
# SHMBUS_TEST_LIMIT_S  the time limit in seconds, after which a test fails (1200)
set -u
here=$(dirname "$0")

test_name='' log_file='' trs_file='' color=no
while [ $# -gt 0 ]; do
    case $1 in
    --test-name) test_name=$2 ;;
    --log-file) log_file=$2 ;;
    --trs-file) trs_file=$2 ;;
    --color-tests) color=$2 ;;
    --expect-failure | --enable-hard-errors | --collect-skipped-logs) ;;
    --) shift && break ;;
    *) echo "driver.sh: unknown option $1" >&2 && exit 2 ;;
    esac
    shift 2
done
if [ -z "$test_name" ] || [ -z "$log_file" ] || [ -z "$trs_file" ] || [ $# -eq 0 ]; then
    echo "driver.sh: must be run by make check" >&2
    exit 2
fi

"${PYTHON:-python3}" -I "$here/supervise.py" "${SHMBUS_TEST_LIMIT_S:-1200}" "$@" >"$log_file" 2>&1 </dev/null &
# supervise.py leaves this process group, so it does not receive the signals that are sent to it.
trap 'kill $!; wait; exit 130' HUP INT QUIT TERM
wait $!
status=$?
# The processor time of the children that have ended, in hundredths of a second; see proc(5).
read -ra stat </proc/$$/stat
cpu_seconds=$(((stat[15] + stat[16]) / 100))
trap - HUP INT QUIT TERM

counts=$(LC_ALL=C awk -v status="$status" -v test="$test_name" -v trs="$trs_file" \
    -v seconds="$SECONDS $cpu_seconds" \
    -v check="${SHMBUS_CHECK-}" -v expected_skips="$here/expected_skips" '
    function result(kind, name) {
        count[kind]++
        printf ":test-result: %s %s\n", kind, name >trs
    }
    function skip(name, reason) {
        if (check == "whole" && !(reason in is_expected))
            result("FAIL", name ": skipped, which SHMBUS_CHECK=whole forbids: " reason)
        else
            result("SKIP", name " # SKIP " reason)
    }
    BEGIN {
        printf "" >trs
        while ((getline line <expected_skips) > 0)
            if (line ~ /^[^#]/)
                is_expected[line] = 1
    }
    { last_line = $0 }
    /^ok .* # SKIP / {
        at = index($0, " # SKIP ")
        skip(substr($0, 6, at - 6), substr($0, at + 8))
        next
    }
    /^ok /         { result("PASS", substr($0, 6)); next }
    /^not ok /     { result("FAIL", substr($0, 10)); next }
    /^1\.\.[0-9]+$/ { planned = substr($0, 4) + 0 }
    END {
        cases = count["PASS"] + count["FAIL"] + count["SKIP"]
        if (cases == 0 && status == 77)
            skip(test, last_line)
        else if (status != 0 && (status != 1 || !count["FAIL"]))
            result("FAIL", status == 124 ? "timed out" : "exit status " status)
        else if (test ~ /\.py$|\.no-direct$|\/unit$/ && (cases == 0 || planned != cases))
            result("FAIL", "reported " cases " cases, but did not end with the plan 1.." cases)
        else if (cases == 0)
            result("PASS", test)
        overall = count["FAIL"] ? "FAIL" : count["PASS"] ? "PASS" : "SKIP"
        printf ":global-test-result: %s\n", overall >trs
        printf ":seconds: %s\n", seconds >trs
        printf ":recheck: %s\n", overall == "FAIL" ? "yes" : "no" >trs
        printf ":copy-in-global-log: %s\n", overall == "FAIL" ? "yes" : "no" >trs
        print overall, count["PASS"] + 0, count["FAIL"] + 0, count["SKIP"] + 0
    }' "$log_file")
read -r overall passed failed skipped <<<"$counts"

on='' off=''
if [ "$color" = yes ]; then
    off=$'\e[m'
    case $overall in
    PASS) on=$'\e[0;32m' ;;
    SKIP) on=$'\e[1;34m' ;;
    *) on=$'\e[0;31m' ;;
    esac
fi
text="$passed passed"
[ "$failed" -eq 0 ] || text+=", $failed failed"
[ "$skipped" -eq 0 ] || text+=", $skipped skipped"
echo "$on$overall$off: $test_name: $text in $SECONDS s"
