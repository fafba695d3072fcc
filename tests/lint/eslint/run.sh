#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs eslint, with the rules in eslint.config.cjs, on new JavaScript files and on changed lines.
. "$(dirname "$0")/../files.sh"

export NODE_PATH=${top_builddir:?run by make check-style}/tests/lint/eslint/node_modules
eslint=$NODE_PATH/.bin/eslint
[ -x "$eslint" ] || { echo "needs eslint, which ./quickstart style installs" && exit 77; }
require_history

lines=$(lines_to_lint '*.js' '*.mjs' '*.cjs')
mapfile -t sources < <(jq -r '.[].name' <<<"$lines")

# The status 1 means that there are reports, which may all be about old lines. A fatal one means
# that the file was not checked.
reports=$("$eslint" --format json "${sources[@]}") || [ $? -eq 1 ]
reports=$(jq -r --argjson changed "$lines" --arg top "$(pwd -P)/" '
    .[] | (.filePath | ltrimstr($top)) as $name | .messages[] | .line as $line
    | select(.fatal or any($changed[] | select(.name == $name).lines[]; .[0] <= $line and $line <= .[1]))
    | "\($name):\($line): \(.message) (\(.ruleId))"' <<<"$reports")

echo "${reports:-eslint found nothing in ${#sources[@]} files}"
[ -z "$reports" ]
