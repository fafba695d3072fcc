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

# select_flags SOURCE: sets the array `flags`.
select_flags() {
    # By default, the analyzer explores up to 225,000 states of each function, which takes too long for
    # a stage of CI. It visits unexplored branches first, so the first states are the most useful ones.
    flags=(-fno-caret-diagnostics -Xclang -analyzer-config -Xclang max-nodes=10000)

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
    mapfile -t -O "${#flags[@]}" flags <<<"$COMMON_FLAGS"
}

# print_digest SOURCE: prints its line for lint_changed. That covers each header that it includes,
# and which of those the filter names. Their lines there follow from their text and the last release.
print_digest() {
    local inputs digest
    select_flags "$1"
    inputs=$(clang-22 -M -MT '' "${flags[@]}" "$1" | tr ':\\\n' ' ')
    digest=$({ xargs cat <<<"$inputs" && grep -oF "$FILTERED" <<<"$inputs"; } | sha256sum)
    echo "${digest%% *}  $1"
}

analyze() {
    select_flags "$1"
    clang-tidy-22 --quiet --line-filter="${LINE_FILTER-[]}" "$1" -- "${flags[@]}"
}

# for_each FUNCTION SOURCE…
for_each() {
    printf '%s\n' "${@:2}" | xargs -P "${SHMBUS_JOBS:-$(nproc)}" -I {} bash -c '"$@"' bash "$1" {}
}
print_digests() { for_each print_digest "$@"; }
run_clang_tidy() { for_each analyze "$@"; }

COMMON_FLAGS=$(printf '%s\n' "$@")
FILTERED=${LINE_FILTER:+$(jq -r '.[].name' <<<"$LINE_FILTER")}
export COMMON_FLAGS FILTERED
export -f analyze print_digest select_flags

configuration="$COMMON_FLAGS $(<.clang-tidy) ${LINE_FILTER:+$last_release}"
lint_changed "$configuration" print_digests run_clang_tidy "${sources[@]}"
echo "clang-tidy found nothing in ${#sources[@]} files"
