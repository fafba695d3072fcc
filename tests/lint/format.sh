#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that all C files are formatted by clang-format.
. "$(dirname "$0")/files.sh"

command -v clang-format >/dev/null || { echo "clang-format is missing" && exit 77; }
mapfile -t sources < <(files '*.[ch]')
clang-format --dry-run -Werror "${sources[@]}" || {
    echo "to fix it: clang-format -i FILE"
    exit 1
}
