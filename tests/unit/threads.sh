#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The unit tests for the thread sanitizer: all but the long suites that have one thread.
set -eu
: "${top_builddir:?is set by make check}"
exec "$top_builddir/tests/unit/unit" -cleaner_crashes -cleaner -metastore -offsets -offsets_model -recovery -sasl -wire
