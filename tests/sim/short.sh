#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the seeds of the cluster simulator without the other models, for AddressSanitizer.
set -e
"${top_builddir:-.}/tests/sim/sim" --model cluster
"${top_builddir:-.}/tests/sim/sim" --model bad-host
"${top_builddir:-.}/tests/sim/sim" --model consumer-group --seeds 10
"${top_builddir:-.}/tests/sim/sim" --model share-group --seeds 5
"${top_builddir:-.}/tests/sim/sim" --model transaction --seeds 4
"${top_builddir:-.}/tests/sim/sim" --model transaction-race
