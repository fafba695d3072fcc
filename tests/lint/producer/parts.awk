# SPDX-License-Identifier: Apache-2.0
# Checks that each part of struct partition_writer is written only by the module that its comment
# names. Reads partition_writer.h, and then the sources of libbus/producer. layers.sh runs it.
#
# Those sources call a pointer to a writer "writer". This finds the assignments through it, and the
# usual other ways to write: a pointer that is not const, an atomic operation and a list macro.

function is_write(line, field,    part) {
    part = "writer->" field "(\\.[a-z_.]+|\\[.*\\])?"
    return line ~ part " [-+|&]?=( |$)" || line ~ part "(\\+\\+|--)" ||
        line ~ "(\\+\\+|--)" part "[^a-z_]" ||
        (line ~ "= &" part "[;,]" && line !~ /const /) ||
        line ~ "(atomic_(store|fetch|exchange)[a-z_]*|counter_add)\\(&" part "," ||
        line ~ "DL_(APPEND|PREPEND|DELETE)[A-Z_2]*\\((" part ",|.*writer, " field "\\.)"
}

# Records the owner of each field in a declaration such as "int64_t a, *b".
function declare_fields(    i) {
    for (i = 1; i <= NF; i++)
        if (i == NF || $i ~ /,$/) {
            gsub(/[*,]/, "", $i)
            owner_of[$i] = owner
            fields++
        }
}

FNR == NR {
    if (/^struct partition_writer \{/)
        in_struct = 1
    else if (/^\};/)
        in_struct = 0
    else if (in_struct && match($0, /Written by [a-z_\/]+/))
        owner = "libbus/producer/" substr($0, RSTART + 11, RLENGTH - 11)
    else if (in_struct && !/^ *\/?\*/ && sub(/;.*/, ""))
        declare_fields()
    next
}

# partition_writer.c creates the writer, and all of direct/ appends through its mapping.
FILENAME ~ /\/partition_writer\.[ch]$/ { next }
FILENAME ~ /\/direct\// && /= &writer->attachment\.mapping;/ { next }

/writer/ {
    module = FILENAME
    sub(/\.[ch]$/, "", module)
    for (field in owner_of)
        if (owner_of[field] != module && is_write($0, field)) {
            printf "%s:%d: only %s.c may write %s\n", FILENAME, FNR, owner_of[field], field
            bad = 1
        }
}

END { exit bad || !fields }
