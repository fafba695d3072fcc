#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that configure rejects a 32-bit system, and an old C-Raft unless busd is left out.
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

# The version of Ubuntu 24.04.
printf '%s\n' 'Name: raft' 'Description: C-Raft' 'Version: 0.22.0' >"$dir/raft.pc"
cp libbus.map "$dir"
configure() {
    (cd "$dir" && PKG_CONFIG_PATH=$dir CONFIG_SHELL=/bin/sh ./configure -q --no-create "$@" 2>&1)
}
if output=$(configure) || [[ $output != *"found: 0.22.0"*--disable-daemon* ]]; then
    printf 'configure does not reject C-Raft 0.22.0:\n%s\n' "$output"
    exit 1
fi
configure --disable-daemon
