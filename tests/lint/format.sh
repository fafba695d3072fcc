#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that C and C++ files are formatted by clang-format, and Rust files by rustfmt.
. "$(dirname "$0")/files.sh"

command -v clang-format >/dev/null || { echo "clang-format is missing" && exit 77; }
mapfile -t sources < <(files '*.[ch]' '*.[ch]pp')
clang-format --dry-run -Werror "${sources[@]}" || {
    echo "to fix it: clang-format -i FILE"
    exit 1
}
mapfile -t sources < <(files '*.rs' | grep -v /generated.rs)
if [ "${#sources[@]}" -gt 0 ] && rustfmt --version 2>/dev/null; then
    rustfmt --check --edition 2021 "${sources[@]}" || { echo "to fix it: rustfmt FILE" && exit 1; }
fi
