#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the documentation in the code. Each header has an opening comment and an include guard, each
# prototype has a comment, and each error and setting has a description. The comment of a public
# function, or of its header, says which thread may call it and whether it blocks.
. "$(dirname "$0")/files.sh"

bad=0
mapfile -t headers < <(files 'libbus/*.h' 'busd/*.h' 'tools/*.h' 'tests/*.h' 'bindings/*.h')
for header in "${headers[@]}"; do
    awk '
        function report(why) { printf "%s:%d: %s\n", FILENAME, at ? at : FNR, why; bad = 1 }
        FNR == 2 && $0 !~ /^ \* ./ { at = 2; report("the second line does not describe the file") }
        in_comment {
            if (/\*\//) { in_comment = 0; documented = 1 }
            next
        }
        in_macro { in_macro = /\\$/; next }
        /^[ \t]*#/ { documented = 0; in_macro = /\\$/; if (/^[ \t]*#[ \t]*ifndef [A-Z0-9_]+_H$/) guarded = 1; next }
        /^[ \t]*\/\*/ && depth == 0 && statement == "" {
            if (/\*\//) documented = 1
            else in_comment = 1
            next
        }
        /^extern "C" *\{/ { next }
        /^\}$/ && depth == 0 { next }
        /^[ \t]*$/ { documented = 0; next }
        {
            if (statement == "" && depth == 0) { at = FNR; above = documented }
            line = $0
            gsub(/\/\*([^*]|\*[^\/])*\*\//, "", line)
            if (line ~ /\/\*/) { sub(/\/\*.*/, "", line); in_comment = 1 }
            statement = statement " " line
            opened = gsub(/\{/, "{", line); closed = gsub(/\}/, "}", line)
            was = depth
            depth += opened - closed
            ends = depth == 0 && (line ~ /;[ \t]*$/ || (was + opened > 0 && closed))
            if (!ends) next
            head = statement
            sub(/\{.*/, "", head)
            sub(/;.*/, "", head)
            is_call = head ~ /^[ \t]*[A-Z_]+\(.*\)[ \t]*$/
            if (head ~ /\(/ && head !~ /^[ \t]*(typedef|_Static_assert|static_assert|struct [a-z_]+[ \t]*$)/ && !is_call && !above)
                report("a function without a comment above it:" head)
            statement = ""
            documented = 0
            at = 0
        }
        END {
            at = 1
            if (!guarded) report("no include guard (DIRECTORY_FILE_H)")
            exit bad
        }' "$header" || bad=1
done

mapfile -t headers < <(files 'libbus/bus/*.h')
for header in "${headers[@]}"; do
    awk -v RS= '
        FNR == 1 { head = $0 }
        /^\/\*\*/ && /\*\/\n.*\);/ && !/\*\/\ntypedef/ {
            match($0, /bus_[a-z0-9_]+\([^)]*\);/)
            name = substr($0, RSTART, index(substr($0, RSTART), "(") - 1)
            if ($0 !~ /Thread:/ && head !~ /[Tt]hread/) { print FILENAME ": " name "() names no thread"; bad = 1 }
            if ($0 !~ /Blocks:/ && head !~ /block/) { print FILENAME ": does " name "() block?"; bad = 1 }
        }
        END { exit bad }' "$header" || bad=1
done

# X(…, "text"): the last argument of a definition must be a non-empty string.
mapfile -t tables < <(files 'libbus/bus/errors.def' 'busd/*/broker.def' 'busd/*/topic.def' \
    'busd/*/group.def' 'busd/*/metrics.def')
for table in "${tables[@]}"; do
    awk '
        function check_definition() {
            if (row !~ /"[^"]+"[ \t]*\)[ \t]*$/) {
                printf "%s:%d: a definition without a description: %s\n", FILENAME, at, row
                bad = 1
            }
            rows++
            row = ""
        }
        /^(X|BUS_DEF)\(/ { at = FNR; row = $0; if (/"[ \t]*\)[ \t]*$/ || /\)[ \t]*$/) check_definition(); next }
        row != "" { row = row " " $0; if (/\)[ \t]*$/) check_definition() }
        END {
            if (!rows) { print FILENAME ": no definitions"; bad = 1 }
            exit bad
        }' "$table" || bad=1
done
exit "$bad"
