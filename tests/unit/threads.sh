#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the unit tests for ThreadSanitizer: all except the long single-threaded suites.
set -eu
: "${top_builddir:?is set by make check}"
exec "$top_builddir/tests/unit/unit" -cleaner_crashes -cleaner -metastore -offsets -offsets_model -recovery -sasl -wire
