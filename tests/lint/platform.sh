#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that configure rejects a 32-bit system.
. "$(dirname "$0")/files.sh"

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
# A copy, because configure does not accept a source directory that has been configured itself.
cp -R --parents configure build-aux libbus/base/err.c "$dir"
if output=$(cd "$dir" && ./configure CPPFLAGS='-U__SIZEOF_POINTER__ -D__SIZEOF_POINTER__=4' 2>&1) ||
    [[ $output != *"needs a 64-bit system"* ]]; then
    printf 'configure does not reject a 32-bit system:\n%s\n' "$output"
    exit 1
fi
