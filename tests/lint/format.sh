#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that C and C++ files are formatted by clang-format, and Rust files by rustfmt.
. "$(dirname "$0")/files.sh"

require_version clang-format 14.0.6
require_version rustfmt 1.5.1
mapfile -t sources < <(files '*.[ch]' '*.[ch]pp')
clang-format --dry-run -Werror "${sources[@]}" || {
    echo "to fix it: clang-format -i FILE"
    exit 1
}
mapfile -t sources < <(files '*.rs' | grep -v /generated.rs)
rustfmt --check --edition 2021 "${sources[@]}" || { echo "to fix it: rustfmt FILE" && exit 1; }
