#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that Python files are formatted by black, and pass flake8. mypy.sh checks the stubs.
. "$(dirname "$0")/files.sh"

require_version black 23.1.0
require_version flake8 5.0.4
mapfile -t sources < <(files '*.py')
mapfile -t stubs < <(files '*.pyi')

# If all its files are in bindings/python, black would otherwise obey the pyproject.toml there.
run_black() {
    black --check --config /dev/null --line-length 100 "$@"
}

bad=0
lint_changed '' sha256sum run_black "${sources[@]}" "${stubs[@]}" ||
    { echo "to fix it: black --config /dev/null -l 100 FILE" && bad=1; }
lint_changed "$(<.flake8)" sha256sum flake8 "${sources[@]}" || bad=1
exit "$bad"
