# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Sourced by the lints. Changes to the top of the source tree and defines shared functions.
set -eu
lint_scripts=$(cat "$0" "${BASH_SOURCE[0]}") lint_versions=''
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
    local version
    PATH=/usr/bin:$PATH
    version=$("$1" --version 2>/dev/null) || true
    lint_versions+=$version
    grep -qwF "$2" <<<"$version" && return
    echo "needs $1 $2, which ./quickstart style installs on Debian 12"
    exit 77
}

# lint_changed CONFIGURATION DIGESTS LINTER FILE…: runs the function LINTER on those of the files
# that it has not yet passed. Without SHMBUS_CACHE, nothing is remembered.
#
# The command DIGESTS prints "DIGEST  FILE" for each of its arguments, as sha256sum does. A digest
# covers all that the linter reads for that file. CONFIGURATION is any other text that affects the
# result, except for the lint's own script and the versions that it requires.
lint_changed() {
    local configuration=${1//"$PWD"/} digests=$2 linter=$3 key passed lines changed
    [ -n "${SHMBUS_CACHE-}" ] || { "$linter" "${@:4}"; return; }

    key=$(printf '%s\n' "$lint_scripts" "$lint_versions" "$configuration" "$linter" | sha256sum)
    passed=$SHMBUS_CACHE/lint/${key%% *}
    mkdir -p "${passed%/*}" && touch "$passed" && lines=$("$digests" "${@:4}") || return
    mapfile -t changed < <(grep -vxFf "$passed" <<<"$lines" | cut -d ' ' -f 3-)
    echo "$linter: ${#changed[@]} of $(($# - 3)) files have changed since they passed"
    [ "${#changed[@]}" -gt 0 ] || return 0
    "$linter" "${changed[@]}" || return

    # If a file was edited meanwhile, the linter may have read either text, so neither is recorded.
    "$digests" "${changed[@]}" | grep -xFf <(echo "$lines") >>"$passed" || true
}

last_release=$(<tests/lib/last_release)

# The linters have checked each file whole that was added after this commit.
first_linted=508b536b

require_history() {
    git -c safe.directory='*' cat-file -e "$first_linted^{commit}" 2>/dev/null && return
    echo "needs the history of the repository, to find what has changed"
    exit 77
}

# changed_lines PATTERN…: prints "FILE FIRST:LAST…" for each of these files that has new or changed
# lines since the last release.
changed_lines() {
    git -c safe.directory='*' diff --no-color --no-ext-diff --no-prefix --unified=0 \
        "$last_release" -- "$@" | awk '
        /^diff / { is_header = 1 }
        is_header && /^\+\+\+ / { file = $2; is_header = 0 }
        /^@@ / {
            count = split(substr($3, 2), added, ",") == 2 ? added[2] : 1
            if (count > 0)
                ranges[file] = ranges[file] " " added[1] ":" (added[1] + count - 1)
        }
        END { for (file in ranges) print file ranges[file] }' | sort
}

# lines_to_lint PATTERN…: prints the changed lines of these files, and all lines of the new ones, in
# the JSON of clang-tidy's --line-filter.
lines_to_lint() {
    {
        git -c safe.directory='*' diff --name-only --no-renames --diff-filter=A "$first_linted" \
            -- "$@" | sed 's/$/ 1:1000000/'
        changed_lines "$@"
    } | jq -Rnc '[inputs | split(" ")] | group_by(.[0])
        | map({name: .[0][0], lines: map(.[1:][] | split(":") | map(tonumber))})'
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
