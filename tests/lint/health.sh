#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A test must raise and clear each health check. Usually it calls wait_problem("CHECK"), and in the
# same file wait_problem("CHECK", present=False). A test with helpers of its own is listed here, with
# the statement that sees the problem and a later one that sees its end.
# No test may wait for a check that does not exist, since that one always passes.
. "$(dirname "$0")/files.sh"

others='
quorum|tests/system/cluster/health.py|quorum="critical"|expect(first)
broker_down|tests/system/cluster/health.py|broker_down="warning"|expect(first)
offline_partitions|tests/system/cluster/health.py|"offline_partitions": "critical"|expect(first)
under_replicated|tests/system/cluster/health.py|under_replicated="warning"|expect(first)
broker_storage|tests/system/cluster/faulty_broker.py|DISK_STALLED, bad|DISK_STALLED, None
broker_network|tests/system/cluster/faulty_broker.py|BLOCKED, bad|BLOCKED, None
broker_address|tests/system/cluster/addresses.py|(c, "broker_address"|expect_no_problems(
listener|tests/system/cluster/addresses.py|(c, "listener"|expect_no_problems(
stalled_partitions|tests/system/cluster/status.py|"stalled_partitions"|expect_none(
clock_skew|tests/system/fault/clock.py|clock_warning(b)|not any(map(clock_warning
unread_records_expiring|tests/system/forward/errors.py|wait_problem(check)|(check, present=False)
held_records|bindings/python/tests/test_memory.py|([4 << 20], True)|([0], False)
broker_slow|tests/unit/api/status/test_api_health.c|TRUE(is_reported_slow|FALSE(is_reported_slow
stalled_groups|tests/unit/api/status/test_api_group_health.c|report(0, expected)|report(0, NULL)
old_transactions|tests/unit/api/status/test_api_txn_health.c|report(0, expected)|report(0, NULL)
coordinator_stalled|tests/unit/coordinator/test_state_log.c|(is_reported_unw|!is_reported_unw
'
mapfile -t tests < <(files 'tests/*.py')
checks=$(sed -n 's/^X([A-Z_]*, "\([a-z_]*\)".*/\1/p' busd/api/status/health.def)
bad=0

is_tested() {
    local file raises clears
    if IFS='|' read -r _ file raises clears < <(grep "^$1|" <<<"$others"); then
        grep -F -A 1000 -- "$raises" "$file" | grep -qF -- "$clears"
        return
    fi
    while read -r file; do
        grep -E "(problem|wait_health)\((bus, )?\"$1\"" "$file" | grep -qv False && return
    done < <(grep -lE "wait_problem\(\"$1\".*False" "${tests[@]}")
    return 1
}

for check in $checks; do
    is_tested "$check" && continue
    echo "no test raises and clears the check $check"
    bad=1
done

used=$(grep -ohE '(\.problem|wait_problem|wait_health)\("\w+' "${tests[@]}" | cut -d'"' -f2 | sort -u)
for check in $used $(cut -d'|' -f1 <<<"$others"); do
    grep -qx "$check" <<<"$checks" && continue
    echo "a test names the check $check, which does not exist"
    bad=1
done
exit "$bad"
