#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs clang-tidy on the C sources that were added after 0.5.0, tests included. The whole product
# takes too long for each change, and has the stage "analyze".
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check}"

release=508b536b
require_version clang-tidy 14.0.6
git -c safe.directory='*' cat-file -e "$release^{commit}" 2>/dev/null ||
    { echo "needs the history of the repository, to find the new files" && exit 77; }

added=$(git -c safe.directory='*' diff --name-only --no-renames --diff-filter=A "$release" -- '*.c')
make -s -C "$top_builddir" analyze FILES="${added//$'\n'/ }"
