#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that the generated pages of docs/reference match the manuals, the tables and the help.
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check-style}" "${PYTHON:?run by make check-style}"

expected=$(mktemp -d)
trap 'rm -rf "$expected"' EXIT

cp docs/reference/*.md "$expected" # some pages are written by hand
chmod -R u+w "$expected"
"$PYTHON" man/reference.py "$top_builddir" "$expected"

diff -ru docs/reference "$expected" && exit
echo "docs/reference is out of date: run 'make update-reference' in the build directory, and commit"
exit 1
