#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that Makefile.am or a local.mk names every tracked file, or a directory that contains it.
# Any other file would be missing from the tarball.
. "$(dirname "$0")/files.sh"

bad=0
declare -A listed
while IFS= read -r word; do
    listed[$word]=1
done < <(files Makefile.am "*/local.mk" | xargs grep -hv "^#" |
    grep -oE '[A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)+')

# A page in MAN_PAGES stands for its .in file.
is_listed() {
    local path=$1
    [ -z "${listed[${path%.in}]:-}" ] || [ "${path%%/*}" != man ] || return 0
    while [[ $path == */* ]]; do
        [ -z "${listed[$path]:-}" ] || return 0
        path=${path%/*}
    done
    return 1
}

while IFS= read -r file; do
    is_listed "$file" || { echo "$file: not listed in Makefile.am or a local.mk" && bad=1; }
done < <(files 'libbus/*' 'busd/*' 'tools/*' 'tests/*' 'man/*')
exit "$bad"
