#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs clang-tidy, with the checks in .clang-tidy, on the C code of the product. `make analyze` passes
# the compiler's flags as arguments. FILES selects sources, as patterns from the top of the tree.
#
# The whole product takes too long for each change. So `make check-style`, which passes no arguments,
# checks the new C and C++ files and the changed lines, tests included. A C header is checked with
# the sources that include it, and a C++ header by itself.
. "$(dirname "$0")/files.sh"

require_version clang-tidy-22 22
if [ $# -eq 0 ]; then
    require_history
    export LINE_FILTER
    LINE_FILTER=$(lines_to_lint '*.[ch]' '*.cc' '*.[ch]pp')
    changed=$(jq -r '.[].name | select(test("\\.(c|cc|[ch]pp)$"))' <<<"$LINE_FILTER")
    exec make -s -C "${top_builddir:?run by make check}" analyze FILES="${changed//$'\n'/ }"
fi

read -ra patterns <<<"${FILES:-bindings/python/src/*.c busd/*.c libbus/*.c tools/*.c}"
mapfile -t sources < <(files "${patterns[@]}")
[ "${#sources[@]}" -gt 0 ] || { echo "no tracked file matches ${patterns[*]}" >&2 && exit 2; }

# analyze SOURCE FLAG…
analyze() {
    # By default, the analyzer explores up to 225,000 states of each function, which takes too long for
    # a stage of CI. It visits unexplored branches first, so the first states are the most useful ones.
    local flags=(-fno-caret-diagnostics -Xclang -analyzer-config -Xclang max-nodes=10000)

    case $1 in
    *.c) flags+=(-std=c23) ;;
    *) flags+=(-xc++ -std=c++20 -Ibindings/cpp/include) ;;
    esac

    case $1 in
    *.cc | *.cpp | *.hpp) ;;
    libbus/base/err.c | tools/busctl/cli/context.c) ;; # they define the functions that analyze.h wraps
    tools/busctl/*) flags+=(-include tests/lint/analyze.h -DANALYZE_BUSCTL) ;;
    *) flags+=(-include tests/lint/analyze.h) ;;
    esac

    clang-tidy-22 --quiet --line-filter="${LINE_FILTER-[]}" "$1" -- "${flags[@]}" "${@:2}"
}
export -f analyze

printf '%s\n' "${sources[@]}" |
    xargs -P "${SHMBUS_JOBS:-$(nproc)}" -I {} bash -c 'analyze "$@"' bash {} "$@"
echo "clang-tidy found nothing in ${#sources[@]} files"
