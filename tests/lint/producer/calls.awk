# SPDX-License-Identifier: Apache-2.0
# Checks that a file of libbus/producer calls only those after it in the layers of producer.h.
# Reads that header, and then the output of `nm -A -g` from standard input. calls.sh runs it.

function report(why) { print why; bad = 1 }

BEGIN { may_call_upwards["sender_start"] } # producer.h gives the reason

FNR == NR {
    if (/^ \* LAYERS/)
        in_layers = 1
    else if (/^ \* [A-Z][A-Z]/)
        in_layers = 0

    if (in_layers && /^ \*     /)
        for (i = 2; i <= NF; i++)
            if ($i ~ /\.c$/)
                position[$i] = ++listed
    next
}

sub(/^libbus\/producer\//, "", $1) {
    sub(/\.libs\//, "", $1)
    sub(/\.o:.*/, ".c", $1)
    is_built[$1]

    if ($(NF - 1) == "U") {
        callers[++uses] = $1
        used[uses] = $NF
    } else {
        defined_in[$NF] = $1
    }
}

END {
    for (file in is_built)
        if (!(file in position))
            report(file " is missing from the layers in producer.h")
    for (file in position)
        if (!(file in is_built))
            report("producer.h lists " file ", which does not exist")
    if (bad || !listed)
        exit 1

    for (i = 1; i <= uses; i++) {
        if (!(used[i] in defined_in) || used[i] in may_call_upwards)
            continue
        callee = defined_in[used[i]]
        if (position[callee] < position[callers[i]])
            report(callers[i] " calls " used[i] "() in " callee ", which precedes it in producer.h")
    }
    exit bad
}
