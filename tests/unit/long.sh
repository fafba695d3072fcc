#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the unit tests that short.sh omits.
set -eu
: "${top_builddir:?is set by make check}"
mapfile -t suites < <(sed '/^#/d' "$(dirname "$0")/long_suites")
exec "$top_builddir/tests/unit/unit" "${suites[@]}"
