#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Prints a list of tests for `make check`. Each argument is a list, separated by white space.
#
#     select.sh ALL FIRST OMITTED    prints ALL without OMITTED, beginning with those in FIRST
#
# OMITTED may contain shell patterns.
set -eu -o noglob
declare -A is_omitted
for test in $1; do
    for pattern in $3; do
        # shellcheck disable=SC2053 # the right side is a pattern
        [[ $test != $pattern ]] || is_omitted[$test]=yes
    done
done
for test in $2 $1; do
    [[ ${is_omitted[$test]-} || " $1 " != *" $test "* ]] || printf '%s ' "$test"
    is_omitted[$test]=yes
done
