#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The last part of `make soak`: repeats the randomized tests with new seeds until one fails or
# MINUTES have passed. The round in progress is completed. Fuzzing needs the libFuzzer build that
# `.ci/run asan-all` leaves in asan-all/. Runs in the build directory.
set -eu
minutes=${1:?usage: soak.sh MINUTES}
tests=(tests/system/fault/{client_faults,corruption,hostile,kill_daemon,power_loss}.py
    tests/system/storage/idempotence.py)
[ -f asan-all/Makefile ] || echo "soak: not fuzzing; run .ci/run asan-all first to build the fuzzers"

echo "soak: a reader is lapped a million times"
SHMBUS_LAPS=1000000 SHMBUS_TEST_LIMIT_S=14400 make -s check TESTS=tests/system/storage/recycle.py

echo "soak: a chain of transformers survives 100 kills, and a producer uses up its epochs"
SHMBUS_KILLS=100 SHMBUS_ALL_EPOCHS=yes SHMBUS_TEST_LIMIT_S=14400 \
    make -s check TESTS="tests/interop/txn/chain.py tests/interop/wire_txn.py"

SECONDS=0
rounds=0
while ((SECONDS < minutes * 60)); do
    seed=$((RANDOM * 32768 + RANDOM))
    rounds=$((rounds + 1))
    echo "soak: round $rounds; to repeat a test, set SHMBUS_SEED=$seed SHMBUS_ROUNDS=12"
    tests/sim/sim --seed "$seed" --seeds 2000
    SHMBUS_SEED=$seed SHMBUS_ROUNDS=12 make -s -j2 check TESTS="${tests[*]}"
    [ ! -f asan-all/Makefile ] || FUZZ_SECONDS=20 make -s -C asan-all check TESTS=tests/fuzz/run.sh
done
echo "soak: $rounds rounds passed"
