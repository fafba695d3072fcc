# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Sourced by the lints. Changes to the top of the source tree and defines shared functions.
set -eu
cd "${top_srcdir:-$(dirname "${BASH_SOURCE[0]}")/../..}"

# files PATTERN…: prints the tracked files whose path matches one of the shell patterns. In a
# tarball, which has no git repository, it searches the source directories.
files() {
    local list
    if [ -e .git ] && command -v git >/dev/null; then
        list=$(git -c safe.directory='*' ls-files)
    else
        list=$(find Makefile.am libbus busd tools tests man bindings examples debian docs .ci quickstart \
            packaging -type f 2>/dev/null || true)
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

# require_version PROGRAM VERSION: skips the lint unless Debian's PROGRAM has that version. Other
# versions of a formatter or a linter give other results.
require_version() {
    PATH=/usr/bin:$PATH
    "$1" --version 2>/dev/null | grep -qwF "$2" && return
    echo "needs $1 $2, which ./quickstart style installs on Debian 12"
    exit 77
}

# public_functions: prints the sorted names of the functions that the headers of libbus declare.
public_functions() {
    local compiler header
    read -ra compiler <<<"${CC:-cc}"
    files 'libbus/bus/*.h' | while IFS= read -r header; do
        printf '#include <bus/%s>\n' "${header##*/}"
    done | "${compiler[@]}" -x c -std=c11 -Ilibbus -E -P - | tr '\n;' ' \n' |
        grep -v '^ *typedef' | grep -oE '\bbus_[a-z0-9_]+ *\(' | tr -d ' (' | sort -u
}
