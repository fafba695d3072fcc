#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that C and C++ code is formatted by clang-format, and Rust files by rustfmt. The releases of
# clang-format differ in details, so it checks only the lines that have changed since our last release.
# With --fix, it formats those lines.
. "$(dirname "$0")/files.sh"

require_version clang-format-22 22
require_version rustfmt 1.5.1
require_history

action=(--dry-run -Werror)
[ "${1-}" != --fix ] || action=(-i)

bad=0
while read -r file ranges; do
    read -ra ranges <<<"$ranges"
    clang-format-22 "${action[@]}" "${ranges[@]/#/--lines=}" "$file" || bad=1
done < <(changed_lines '*.[ch]' '*.[ch]pp')
[ "$bad" -eq 0 ] || echo "to fix it: tests/lint/format.sh --fix"

mapfile -t sources < <(files '*.rs' | grep -v /generated.rs)
rustfmt --check --edition 2021 "${sources[@]}" || { echo "to fix it: rustfmt FILE" && bad=1; }
exit "$bad"
