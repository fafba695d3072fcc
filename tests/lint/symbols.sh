#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the linker's symbols. No symbol may be defined in two of our libraries, because the linker
# would silently choose one. libbus.so must export exactly the functions of the public headers.
# Call cycles between files must be small.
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

# objects_in DIRECTORY: prints the objects of its sources, relative to the build directory.
objects_in() {
    local name object
    for name in "$1"/*.c; do
        name=${name##*/}
        for object in "$top_builddir/$1"/{.libs/,}{,*-}"${name%.c}.o"; do
            [ -f "$object" ] && echo "${object#"$top_builddir"/}" && break
        done
    done
}

# No more than six files of a directory may call each other in a cycle. Only replication/ appends
# to a log, because commit_wait.h has the checks that must precede an acknowledgement.
for directory in $(files 'libbus/*.c' 'busd/*.c' 'tools/*.c' | sed 's|/[^/]*$||' | sort -u); do
    mapfile -t objects < <(objects_in "$directory" || true)
    if [ "${#objects[@]}" -eq 0 ]; then
        # configure omits the tools whose libraries are missing.
        [[ $directory == tools/* ]] || { echo "$directory has no objects" && bad=1; }
        continue
    fi
    symbols=$(cd "$top_builddir" && nm -A -g "${objects[@]}")
    if [ "$directory" != busd/replication ] && grep ' U log_append$' <<<"$symbols"; then
        echo "use commit_wait_append() instead" && bad=1
    fi
    awk -v max=6 '
        { sub(/:.*/, "", $1); objects[$1] }
        $(NF - 1) == "U" { users[$NF] = users[$NF] " " $1; next }
        { defined_in[$NF] = $1 }
        END {
            for (symbol in defined_in)
                for (i = split(users[symbol], callers, " "); i > 0; i--)
                    reaches[callers[i], defined_in[symbol]]
            for (via in objects) for (from in objects) for (to in objects)
                if ((from, via) in reaches && (via, to) in reaches)
                    reaches[from, to]
            for (from in objects) {
                cycle = ""
                for (to in objects)
                    if ((from, to) in reaches && (to, from) in reaches)
                        cycle = cycle " " to
                if (split(cycle, members, " ") > max) {
                    print "a call cycle of more than " max " files:" cycle
                    exit 1
                }
            }
        }' <<<"$symbols" || bad=1
done
exit "$bad"
