#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs clang-tidy, with the checks in .clang-tidy, on the C code of the product. `make analyze` passes
# the compiler's flags as arguments. FILES selects sources, as patterns from the top of the tree.
. "$(dirname "$0")/files.sh"

require_version clang-tidy 14.0.6
read -ra patterns <<<"${FILES:-bindings/python/src/*.c busd/*.c libbus/*.c tools/*.c}"
mapfile -t sources < <(files "${patterns[@]}")
[ "${#sources[@]}" -gt 0 ] || { echo "no tracked file matches ${patterns[*]}" >&2 && exit 2; }

# By default, the analyzer explores up to 225,000 states of each function, which takes too long for a
# stage of CI. It visits unexplored branches first, so the first states are the most useful ones.
limit=(-Xclang -analyzer-config -Xclang max-nodes=10000)

printf '%s\n' "${sources[@]}" | xargs -P "${SHMBUS_JOBS:-$(nproc)}" -I {} \
    clang-tidy --quiet {} -- -fno-caret-diagnostics "${limit[@]}" "$@"
echo "clang-tidy found nothing in ${#sources[@]} files"
