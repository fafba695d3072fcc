#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that the built manuals have no placeholder left, and that their sources name the programs
# through placeholders, because they may be installed under other names. Each message under
# DIAGNOSTICS must occur in the code; "..." stands for its variable parts. busctl(1) must list
# the options of each command.
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"

[ -n "${MAN_PAGES:-}" ] || { echo "no man pages" && exit 77; }
bad=0
code=$(find "$top_srcdir"/{busd,libbus,tools/forward,tools/mosquitto} -name "*.c" -exec cat {} + | tr -d "\n" | sed 's/" *"//g')
for page in $MAN_PAGES; do
    grep -nE '@[A-Za-z_]+( [a-z]+)?@' "$top_builddir/$page" && bad=1
    grep -nE '^\.(Nm|Xr) (busd|busctl)( |$)' "$top_srcdir/$page.in" && bad=1
    while IFS= read -r words; do
        if [[ $code != *"$words"* ]]; then
            echo "$page: no such message in the code: $words"
            bad=1
        fi
    done < <(sed -n '/^\.Bl -diag/,/^\.El/s/^\.It //p' "$top_srcdir/$page.in" | sed 's/ *\.\.\. */\n/g' | sed '/^$/d')
done

while IFS= read -r command; do
    if ! grep -qx "@OPTIONS $command@" "$top_srcdir/man/busctl.1.in"; then
        echo "man/busctl.1.in lacks the line @OPTIONS $command@"
        bad=1
    fi
done < <(sed -n 's/^X("\([^"]*\)".*/\1/p' "$top_srcdir/man/options.def" | sort -u)
exit "$bad"
