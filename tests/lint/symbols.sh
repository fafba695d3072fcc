#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the linker's symbols. No symbol may be defined in two of our libraries, because the linker
# would silently choose one. libbus.so must export exactly the functions of the public headers.
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check}"

command -v nm >/dev/null || { echo "nm is missing" && exit 77; }
[ "${SANITIZED:-no}" = no ] || { echo "a sanitizer adds its own symbols" && exit 77; }
bad=0

# nm is in no pipeline, so that a library that has moved fails the lint.
defined=
for library in .libs/lib{base,record,protocol,shm,client}.a lib{busd,busctl,console}.a; do
    symbols=$(nm -g --defined-only "$top_builddir/$library")
    defined+=$(awk 'NF == 3 { print $3 }' <<<"$symbols" | sort -u)$'\n'
done
duplicates=$(sort <<<"$defined" | uniq -d)
[ -z "$duplicates" ] || { printf 'in two libraries:\n%s\n' "$duplicates" && bad=1; }

exported=$(nm -D --defined-only "$top_builddir/.libs/libbus.so" | awk '$2 != "A" { print $3 }' |
    sed 's/@.*//' | sort -u)
declared=$(public_functions)
[ -n "$exported" ] || { echo "libbus.so exports nothing" && bad=1; }
differ=$(diff <(printf '%s\n' "$declared") <(printf '%s\n' "$exported") | grep '^[<>]' || true)
if [ -n "$differ" ]; then
    printf 'libbus.so and its headers differ (< declared, > exported):\n%s\n' "$differ"
    bad=1
fi
exit "$bad"
