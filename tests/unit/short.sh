#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the unit tests under a sanitizer, except for the suites in long_suites.
set -eu
: "${top_builddir:?is set by make check}"
mapfile -t omitted < <(sed '/^#/d; s/^/-/' "$(dirname "$0")/long_suites")
exec "$top_builddir/tests/unit/unit" "${omitted[@]}"
