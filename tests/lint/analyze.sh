#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs clang-tidy, with the checks in .clang-tidy, on the C code of the product. `make analyze` passes
# the compiler's flags as arguments. FILES selects sources, as patterns from the top of the tree.
#
# The whole product takes too long for each change. So `make check-style`, which passes no arguments,
# selects the C and C++ sources that were added after 0.5.0, tests included. A new C header is checked
# with the sources that include it, and a new C++ header by itself. It also runs eslint, with the
# rules in .eslintrc.json, on the new JavaScript files.
. "$(dirname "$0")/files.sh"

require_version clang-tidy 14.0.6
if [ $# -eq 0 ]; then
    release=508b536b
    git -c safe.directory='*' cat-file -e "$release^{commit}" 2>/dev/null ||
        { echo "needs the history of the repository, to find the new files" && exit 77; }
    added_files() {
        git -c safe.directory='*' diff --name-only --no-renames --diff-filter=A "$release" -- "$@"
    }

    # Only Debian's own node finds Debian's modules by itself.
    export NODE_PATH=/usr/share/nodejs
    require_version eslint v6.4.0
    added_files '*.js' '*.mjs' '*.cjs' | xargs -r eslint --format unix --max-warnings 0

    added=$(added_files '*.c' '*.cc' '*.cpp' '*.hpp')
    exec make -s -C "${top_builddir:?run by make check}" analyze FILES="${added//$'\n'/ }"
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
    *.c) flags+=(-std=c11) ;;
    *) flags+=(-xc++ -std=c++20 -Ibindings/cpp/include) ;;
    esac

    case $1 in
    *.cc | *.cpp | *.hpp) ;;
    libbus/base/err.c | tools/busctl/cli/context.c) ;; # they define the functions that analyze.h wraps
    tools/busctl/*) flags+=(-include tests/lint/analyze.h -DANALYZE_BUSCTL) ;;
    *) flags+=(-include tests/lint/analyze.h) ;;
    esac

    clang-tidy --quiet "$1" -- "${flags[@]}" "${@:2}"
}
export -f analyze

printf '%s\n' "${sources[@]}" |
    xargs -P "${SHMBUS_JOBS:-$(nproc)}" -I {} bash -c 'analyze "$@"' bash {} "$@"
echo "clang-tidy found nothing in ${#sources[@]} files"
