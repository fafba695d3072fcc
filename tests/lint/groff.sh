#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that groff formats the built manuals without a warning.
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check-style}" "${MAN_PAGES:?run by make check-style}"

require_version groff 1.22.4
for page in $MAN_PAGES; do
    warnings=$(groff -mdoc -ww -z -Tutf8 -K utf8 "$top_builddir/$page" 2>&1)
    [ -z "$warnings" ] || { printf '%s\n' "$warnings" && exit 1; }
done
