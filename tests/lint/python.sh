#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that Python files are formatted by black, and pass flake8. mypy.sh checks the stubs.
. "$(dirname "$0")/files.sh"

require_version black 23.1.0
require_version flake8 5.0.4
mapfile -t sources < <(files '*.py')
mapfile -t stubs < <(files '*.pyi')

bad=0
black --check --line-length 100 "${sources[@]}" "${stubs[@]}" ||
    { echo "to fix it: black -l 100 FILE" && bad=1; }
flake8 "${sources[@]}" || bad=1
exit "$bad"
