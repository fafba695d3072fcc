#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `make soak`: repeats the simulation, the randomized system tests and the fuzzers with new seeds,
# until one fails or MINUTES have passed. A round takes about five minutes on two cores, and the
# one in progress is completed. Every cell of the careless programs runs once before the first
# round. Runs in the build directory.
#
# SHMBUS_SEED sets the seed of the first round, to repeat it. FUZZ_SECONDS=0 omits the fuzzers,
# which need a build of their own.
set -eu
minutes=${1-}
[[ $minutes =~ ^[1-9][0-9]*$ ]] ||
    { echo "soak: invalid duration '$minutes': expected minutes, as in SOAK_MINUTES=60" >&2 && exit 2; }

tests=(
    tests/sim/sim
    tests/system/moves/moving_leaders.py
    tests/system/daemon/mover.py
    tests/system/fault/{client_faults,corruption,hostile,kill_daemon,power_loss}.py
    tests/system/pubsub/when_full_soak.py
    tests/system/service/take_page.py
    tests/system/storage/idempotence.py
    tests/system/table/{coordination,model}.py
)

# These cells have no seed. Most of their time is spent waiting for an absent busd, so all
# languages run at once.
echo "soak: the careless programs"
printf '%s\n' c cpp python asyncio rust | MAKEFLAGS='' SHMBUS_BUILD=$PWD SHMBUS_CELLS=all \
    xargs -P0 -I{} "$(dirname "$0")/run" tests/bindings/careless.py -k '(-{}-)'

SECONDS=0
rounds=0
while ((SECONDS < minutes * 60)); do
    seed=${SHMBUS_SEED:-$((RANDOM * 32768 + RANDOM))}
    unset SHMBUS_SEED
    rounds=$((rounds + 1))

    echo "soak: round $rounds; to repeat it: SHMBUS_SEED=$seed make soak SOAK_MINUTES=1"
    MAKEFLAGS='' SHMBUS_SEED=$seed SHMBUS_ROUNDS=12 make -s -j3 check TESTS="${tests[*]}"
    [ "${FUZZ_SECONDS-}" = 0 ] || MAKEFLAGS=s "$(dirname "$0")/sanitizers.sh" fuzz
done
echo "soak: passed, after round $rounds and $((SECONDS / 60)) minutes"
