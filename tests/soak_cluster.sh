#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `make soak-cluster`: injects 200 faults into clusters of 5 brokers, and 1000 into clusters of 3.
# Before that, it ages brokers by ten years, and injects 400 faults around a queue.
# One cluster with its clients keeps two cores busy, so nothing else should run. Runs in the build
# directory. The log of a failed cluster names the directories that it keeps.
set -u
: "${top_srcdir:?run by make soak-cluster}"
pytest=("$PYTHON" "$top_srcdir/tests/lib/run_pytest.py")
status=0

# faults BROKERS ROUNDS
faults() {
    local log=soak-$1.log seed=$RANDOM
    echo "soak: $2 faults on $1 brokers with SHMBUS_SEED=$seed; see $log for the progress"
    SHMBUS_BROKERS=$1 SHMBUS_ROUNDS=$2 SHMBUS_SEED=$seed \
        "${pytest[@]}" "$top_srcdir/tests/system/cluster/faults.py" >"$log" 2>&1 || status=1
    grep '^not ok\|# SKIP' "$log" && status=1
    echo "soak: $(grep -c '^# round' "$log") of $2 rounds on $1 brokers passed"
}

# queue_faults ROUNDS
queue_faults() {
    local log=soak-queues.log seed=$RANDOM
    echo "soak: $1 faults of a queue on 1 and on 3 brokers with SHMBUS_SEED=$seed; see $log"
    SHMBUS_ROUNDS=$1 SHMBUS_SEED=$seed \
        "${pytest[@]}" "$top_srcdir/tests/system/fault/queue_faults.py" >"$log" 2>&1 || status=1
    grep '^not ok\|# SKIP' "$log" && status=1
}

# ten_years BROKERS ROUNDS
ten_years() {
    local log=soak-years-$1.log
    echo "soak: ten years of $2 rounds on $1 brokers; see $log"
    SHMBUS_BROKERS=$1 SHMBUS_ROUNDS=$2 \
        "${pytest[@]}" "$top_srcdir/tests/system/fault/ten_years.py" >"$log" 2>&1 || status=1
    grep '^not ok\|# SKIP' "$log" && status=1
}

ten_years 1 12
ten_years 3 4
queue_faults 200
faults 5 200
faults 3 1000
exit "$status"
