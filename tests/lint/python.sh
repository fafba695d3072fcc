#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that Python files are formatted by black, and pass flake8. mypy.sh checks the stubs.
. "$(dirname "$0")/files.sh"

require_version black 23.1.0
require_version flake8 5.0.4
mapfile -t sources < <(files '*.py')
mapfile -t stubs < <(files '*.pyi')

bad=0
sha256sum "${sources[@]}" "${stubs[@]}" | lint_changed '' black --check --line-length 100 ||
    { echo "to fix it: black -l 100 FILE" && bad=1; }
sha256sum "${sources[@]}" | lint_changed "$(<.flake8)" flake8 || bad=1
exit "$bad"
