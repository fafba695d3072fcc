#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Prints the ten tests that took the most processor time, beside their previous times, and stores the
# times of all. A test that has not run keeps its stored time.
#
# Usage: cpu_times.sh STORE    Each line of input names a .trs file that driver.sh has written.
set -eu -o pipefail
store=$1
mkdir -p "$(dirname "$store")"
touch "$store"

times=$(xargs -r grep -H '^:seconds: ' | awk '{ sub(/\.trs:.*/, "", $1); print $3, $1 }' | sort -nr)
[ -n "$times" ] || exit 0

echo "the tests with the most processor time, in seconds, now and in their previous run:"
awk 'FILENAME == ARGV[1] { previous[$2] = $1; next }
    FNR <= 10 { printf "%6d %6s  %s\n", $1, $2 in previous ? previous[$2] : "-", $2 }' \
    "$store" - <<<"$times"

awk '!seen[$2]++' - "$store" <<<"$times" | sort -nr >"$store.$$"
mv "$store.$$" "$store"
