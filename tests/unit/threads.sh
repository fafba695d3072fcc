#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the unit tests for ThreadSanitizer: all except the long single-threaded suites.
set -eu
: "${top_builddir:?is set by make check}"
exec "$top_builddir/tests/unit/unit" -api_hidden -api_partition_iter -cleaner -cleaner_crashes \
    -controller -group_sim -log_transactions -metastore -offsets -offsets_model -offsets_restart \
    -producer_scan -quorum -recovery -sasl -throttler -truncate -wire
