#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the calls between the object files. The includes do not show all of them, because the
# public headers declare functions of every layer. No call may go to a higher layer, and no more
# than six files may call each other in a cycle.
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check}"

command -v nm >/dev/null || { echo "nm is missing" && exit 77; }
[ "${SANITIZED:-no}" = no ] || { echo "a sanitizer adds its own symbols" && exit 77; }
cycle_files_max=6
bad=0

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

objects=()
for directory in $(files 'libbus/*.c' 'busd/*.c' 'tools/*.c' | sed 's|/[^/]*$||' | sort -u); do
    mapfile -t found < <(objects_in "$directory" || true)
    objects+=("${found[@]}")

    # configure omits the tools whose libraries are missing.
    if [ "${#found[@]}" -eq 0 ] && [[ $directory != tools/* ]]; then
        echo "$directory has no objects" && bad=1
    fi
done
symbols=$(cd "$top_builddir" && nm -A -g "${objects[@]}")

# Only replication/ appends to a log, because commit_wait.h has the checks that must precede an
# acknowledgement.
if grep ' U log_append$' <<<"$symbols" | grep -v '^busd/replication/[^/]*:'; then
    echo "use commit_wait_append() instead" && bad=1
fi

awk -f tests/lint/producer/calls.awk libbus/producer/producer.h - <<<"$symbols" || bad=1

awk -v max="$cycle_files_max" "$(<tests/lint/layers.awk)"'
    # Two programs may define the same name, so a name is looked up in the program of its caller,
    # and then in libbus.
    function program_of(object) {
        match(object, /^(tools\/)?[^\/]*/)
        return substr(object, 1, RLENGTH)
    }
    function find_definition(caller, symbol) {
        if ((program_of(caller), symbol) in defined_in)
            return defined_in[program_of(caller), symbol]
        return ("libbus", symbol) in defined_in ? defined_in["libbus", symbol] : ""
    }

    # Marks what `from` reaches through `via`. A cycle cannot leave its layer, so only the calls
    # within a layer are followed.
    function follow_calls(from, via,    targets, i) {
        for (i = split(callees[via], targets, " "); i > 0; i--)
            if (!((from, targets[i]) in reaches)) {
                reaches[from, targets[i]]
                follow_calls(from, targets[i])
            }
    }

    { sub(/:.*/, "", $1); sub(/\.libs\//, "", $1); objects[$1] }
    $(NF - 1) == "U" { callers[++uses] = $1; used[uses] = $NF; next }
    { defined_in[program_of($1), $NF] = $1 }
    END {
        for (i = 1; i <= uses; i++) {
            caller = callers[i]
            callee = find_definition(caller, used[i])
            if (callee == "")
                continue

            own = directory_of(caller)
            other = directory_of(callee)
            if (!may_use(own, other)) {
                printf "%s (layer %s) calls %s() in %s (layer %s)\n", caller, layer[own], used[i],
                    callee, layer[other]
                bad = 1
            } else if (layer[own] == layer[other] && !((caller, callee) in calls)) {
                calls[caller, callee]
                callees[caller] = callees[caller] " " callee
            }
        }

        for (from in objects)
            follow_calls(from, from)
        for (pair in reaches) {
            split(pair, ends, SUBSEP)
            if ((ends[2], ends[1]) in reaches)
                cycle[ends[1]] = cycle[ends[1]] " " ends[2]
        }
        for (from in cycle)
            if (split(cycle[from], members, " ") > max) {
                print "a call cycle of more than " max " files:" cycle[from]
                exit 1
            }
        exit bad
    }' <<<"$symbols" || bad=1
exit "$bad"
