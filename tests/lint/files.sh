# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Sourced by the lints. Changes to the top of the source tree and defines files().
set -eu
cd "${top_srcdir:-$(dirname "${BASH_SOURCE[0]}")/../..}"

# files PATTERN…: prints the tracked files whose path matches one of the shell patterns. In a
# tarball, which has no git repository, it searches the source directories.
files() {
    local list
    if [ -e .git ] && command -v git >/dev/null; then
        list=$(git -c safe.directory='*' ls-files)
    else
        list=$(find Makefile.am libbus busd tools tests man bindings examples .ci quickstart \
            -type f 2>/dev/null || true)
    fi
    local path pattern
    while IFS= read -r path; do
        for pattern in "$@"; do
            # shellcheck disable=SC2053 # the right side is a pattern
            if [[ $path == $pattern && -f $path ]]; then
                printf '%s\n' "$path"
                break
            fi
        done
    done <<<"$list"
}
