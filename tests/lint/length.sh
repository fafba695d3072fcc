#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Limits the lines of functions and files, the booleans of structs, and the conditions of statements.
# Comments and blank lines do not count, so that no limit discourages an explanation.
. "$(dirname "$0")/files.sh"

function_lines_max=70
file_lines_max=1000
private_header_lines_max=400 # a longer one serves several modules
booleans_max=8
conditions_max=4
bad=0

# report PROBLEM: prints each place that it reads, with PROBLEM. Fails if there is one.
report() {
    ! awk -v problem="$1" '{ print $0 ": " problem }' | grep .
}

# An awk function. It stores in code[file, n] how many of the first n lines of a file have code, and
# returns that number for the whole file.
count_code='
    function count_code(file,    line, n, total, in_comment) {
        while ((getline line <file) > 0) {
            if (file !~ /\.([ch]|[ch]pp|rs|def)$/) {
                sub(/^ *#.*/, "", line)
            } else if (in_comment && !sub(/.*\*\//, "", line)) {
                line = ""
            } else {
                gsub(/"([^"\\]|\\.)*"/, "string", line)
                gsub(/\/\*([^*]|\*+[^*\/])*\*+\/|\/\/.*/, "", line)
                in_comment = sub(/\/\*.*/, "", line)
            }
            total += line ~ /[^ \t]/
            code[file, ++n] = total
        }
        close(file)
        return total + 0
    }'

while read -r lines file; do
    case $file in
    libbus/bus/*) limit=$file_lines_max ;;
    libbus/*.h | busd/*.h | tools/*.h) limit=$private_header_lines_max ;;
    *) limit=$file_lines_max ;;
    esac
    if [ "$lines" -gt "$limit" ]; then
        echo "$file: $lines lines of code, the limit is $limit"
        bad=1
    fi
done < <(files '*.[ch]' '*.[ch]pp' '*.rs' '*.py' '*.sh' '*.def' quickstart |
    awk "$count_code"'{ print count_code($0), $0 }')

# The head of an `if` or a loop counts as a statement, and so does each line of an initializer.
mapfile -t product < <(files 'libbus/*.[ch]' 'busd/*.[ch]' 'tools/*.[ch]' 'bindings/python/*.[ch]')
awk -v limit="$conditions_max" '
    in_comment && !sub(/.*\*\//, "") { next }
    {
        gsub(/"([^"\\]|\\.)*"|\047([^\047\\]|\\.)\047|\/\*([^*]|\*+[^*\/])*\*+\//, "")
        in_comment = sub(/\/\*.*/, "")
        # A line that begins with an operator continues the statement.
        if (has_ended && !/^ *[?:]/)
            count = 0
        if (match($0, /^[a-z_0-9]+\(/))
            name = substr($0, 1, RLENGTH - 1)
        before = count
        count += gsub(/&&|\|\||\?/, "&")
        if (before <= limit && count > limit)
            print FILENAME, name
        depth += gsub(/\(/, "&") - gsub(/\)/, "&")
        has_ended = depth == 0 && /[;{}),][ \\]*$/
    }' "${product[@]}" |
    report "a statement has more than $conditions_max of &&, || and ?" || bad=1

if ! ctags --version 2>/dev/null | grep -q Universal; then
    echo "universal-ctags is missing, so functions were not measured"
    [ "$bad" -eq 0 ] && exit 77
    exit 1
fi
mapfile -t sources < <(files '*.[ch]' '*.[ch]pp')
ctags --languages=C,C++ --langmap=C:.c.h --kinds-C=f --kinds-C++=f --fields=ne -o - "${sources[@]}" |
    awk -F '\t' -v limit="$function_lines_max" "$count_code"'
        {
            first = last = 0
            for (i = 3; i <= NF; i++) {
                if ($i ~ /^line:/)
                    first = substr($i, 6) + 0
                if ($i ~ /^end:/)
                    last = substr($i, 5) + 0
            }
            measured++
            if (!(($2, 1) in code))
                count_code($2)
            lines = code[$2, last] - code[$2, first - 1]
            if (lines > limit) {
                printf "%s:%d: %s has %d lines of code, the limit is %d\n", $2, first, $1, lines, limit
                bad = 1
            }
        }
        END {
            if (!measured) {
                print "no function found"
                bad = 1
            }
            exit bad
        }' || bad=1

ctags --language-force=C --kinds-C=m --fields=st -o - "${product[@]}" |
    awk -F '\t' -v limit="$booleans_max" '
        $NF ~ /[: _]bool$/ && ++count[$2, $(NF - 1)] == limit + 1 { print $2, $(NF - 1) }' |
    report "more than $booleans_max booleans" || bad=1
exit "$bad"
