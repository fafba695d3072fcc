#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `make soak-cluster`: injects 1000 faults into clusters of 3 brokers and 200 into clusters of 5.
# A round spends much of its time waiting, so three clusters run at once. Runs in the build
# directory, and leaves the logs of a failed cluster in soak-failures/.
set -u
: "${top_srcdir:?run by make soak-cluster}"

# faults BROKERS ROUNDS SEED
faults() {
    local log=soak-$1-$3.log
    echo "soak: $2 faults on $1 brokers with SHMBUS_SEED=$3; see $log for the progress"
    SHMBUS_BROKERS=$1 SHMBUS_ROUNDS=$2 SHMBUS_SEED=$3 SHMBUS_KEEP=$PWD/soak-failures \
        "$PYTHON" "$top_srcdir/tests/system/cluster/faults.py" >"$log" 2>&1
    local status=$?
    grep '^not ok\|# SKIP' "$log" && status=1
    echo "soak: $(grep -c '^# round' "$log") of $2 rounds on $1 brokers passed"
    return "$status"
}

seed=$RANDOM status=0
faults 3 500 "$seed" &
pids=($!)
faults 3 500 $((seed + 1)) &
pids+=($!)
faults 5 200 "$seed" || status=1
for pid in "${pids[@]}"; do
    wait "$pid" || status=1
done
exit "$status"
