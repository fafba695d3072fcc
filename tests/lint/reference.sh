#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that the generated pages of docs/reference match the manuals and the tables, and that
# man/options.def matches the help.
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check-style}" "${PYTHON:?run by make check-style}"

expected=$(mktemp -d)
trap 'rm -rf "$expected"' EXIT

cp docs/reference/*.md "$expected" # some pages are written by hand
chmod -R u+w "$expected"
"$PYTHON" man/reference.py "$top_builddir" "$expected"

"$PYTHON" man/options.py "$top_builddir" | diff -u man/options.def - &&
    diff -ru docs/reference "$expected" && exit
echo "a generated file is out of date: run 'make update-reference' in the build directory, and commit"
exit 1
