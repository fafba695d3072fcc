#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Rejects unsafe calls, unfinished work, and sleeps in tests.
. "$(dirname "$0")/files.sh"

bad=0
# report WHY MATCHES: prints the matches, if any, and fails the lint.
report() {
    [ -n "$2" ] || return 0
    printf '%s:\n%s\n' "$1" "$2"
    bad=1
}

mapfile -t code < <(files '*.[ch]')
mapfile -t text < <(files '*.[ch]' '*.def' '*.py' '*.sh' '*.md' '*.ac' '*.am' '*.in' quickstart \
    '*.[ch]pp' '*.rs' '*.pyi' '*.js')
mapfile -t tests < <(files 'tests/*.c' 'tests/*.h' 'tests/*.py' 'tests/*.sh' 'bindings/*/tests/*')

calls='sprintf|vsprintf|strcpy|stpcpy|strcat|strncat|strncpy|atoi|atol|atoll|atof|strtok|gets|alloca'
report "a banned call (use snprintf, memcpy, strtol, strsep or malloc instead)" \
    "$(grep -nE "\b($calls)[[:space:]]*\(" "${code[@]}" || true)"
report "faccessat() fails with EPERM in older containers (use access or fstatat instead)" \
    "$(grep -nE '\bfaccessat[[:space:]]*\(' "${code[@]}" || true)"
report "libbus pauses with base/backoff.h, which observes the deadline" \
    "$(grep -nE '\b((clock_)?nanosleep\(|u?sleep\(|poll\(NULL)' "${code[@]}" | grep '^libbus/' |
        grep -vE '^libbus/(base|process|shm)/' || true)"
report "a typedef of a struct, union or enum" \
    "$(grep -nE '^[[:space:]]*typedef[[:space:]]+(struct|union|enum)\b' "${code[@]}" || true)"
report "unfinished work: finish it, or file an issue" \
    "$(grep -nE '\b(TO[D]O|FIX[M]E|XX[X]|HAC[K])\b' "${text[@]}" || true)"
report "the tool may be installed under another name: use BUSCTL from base/programs.h" \
    "$(grep -nE '"[^"]*\bbusctl [a-z]' "${code[@]}" | grep -E '^(busd|libbus)/' || true)"
mapfile -t guides < <(files '*.md' | grep -vE '^(docs/design/|ARCHITECTURE|CONTRIBUTING)')
report "with the packages, this command would run systemd's tool: write shmbusctl" \
    "$(grep -nE '(^|[^a-z/])busctl( [a-z-]|$)' "${guides[@]}" || true)"
report "a missing right must be logged: use deny_operation() or deny_request()" \
    "$(grep -nE 'err_set\(BUS_ERR_\w+_AUTHORIZATION_FAILED' "${code[@]}" |
        grep -E '^busd/(api|console|http)/' || true)"
# A new coordinator and ResolveAppends read the batches afterwards, and so see any placeholder.
report "append and wait for the commit with replication/commit_wait.h, which has all the checks" \
    "$(grep -nE '\b(log_append|replica_check_commit|replica_check_flush)\(([^)]|$)' "${code[@]}" |
        grep '^busd/' | grep -vE '^busd/(storage/(access|log)/|replication/(commit_wait|replica)\.)' |
        grep -vE '/(state_log/failover|resolve_appends)\.c:.*replica_check_commit' || true)"

# A test waits for an event, with a deadline. waiting.py and waiting.sh implement that by polling.
# Only a test of a timeout may pause, with let_time_pass() of waiting.py.
# In faultshim.c, the delay is the injected fault. The clients in bench/compare send on a schedule.
mapfile -t checked < <(printf '%s\n' "${tests[@]}" |
    grep -vE '^tests/lib/(waiting\.(py|sh)|faultshim\.c)$|^tests/(lint|bench/compare)/')
report "a test that sleeps (wait for the event with wait_until of tests/lib; for a timeout, use let_time_pass)" \
    "$(grep -nE '\b(sleep|usleep|nanosleep|clock_nanosleep)[[:space:]]*\(|^[^#]*\bsleep [0-9$]' \
        "${checked[@]}" || true)"

for file in "${code[@]}"; do
    { read -r license && read -r opening; } <"$file"
    [[ $license == '/* SPDX-License-Identifier: Apache-2.0' && $opening == '* '?* ]] ||
        report "a file must start with the SPDX line and say what it contains" "$file"
done
while IFS= read -r file; do
    grep -q 'SPDX-License-Identifier: Apache-2.0' <(head -n 2 "$file") ||
        report "a file must start with the SPDX line" "$file"
done < <(files '*.[ch]pp' '*.rs' 'bindings/*.py' 'bindings/*.pyi' 'examples/*.py' 'examples/*.js')
exit "$bad"
