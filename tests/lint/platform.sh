#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that configure rejects a 32-bit system, and another C-Raft unless busd is left out.
# With a free-threaded Python, it must leave out the binding.
. "$(dirname "$0")/files.sh"

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
# A copy, because configure does not accept a source directory that has been configured itself.
cp -R --parents configure build-aux libbus/base/err.c packaging/find_compiler.sh "$dir"
if output=$(cd "$dir" && ./configure CPPFLAGS='-U__SIZEOF_POINTER__ -D__SIZEOF_POINTER__=4' 2>&1) ||
    [[ $output != *"needs a 64-bit system"* ]]; then
    printf 'configure does not reject a 32-bit system:\n%s\n' "$output"
    exit 1
fi

cp libbus.map "$dir"
configure() {
    (cd "$dir" && PKG_CONFIG_PATH=$dir CONFIG_SHELL=/bin/sh ./configure -q -C --no-create "$@" 2>&1)
}

# The first is the version of Ubuntu 24.04.
for version in 0.22.0 0.22.2; do
    printf '%s\n' 'Name: raft' 'Description: C-Raft' "Version: $version" >"$dir/raft.pc"
    if output=$(configure) || [[ $output != *"found: $version"*--disable-daemon* ]]; then
        printf 'configure does not reject C-Raft %s:\n%s\n' "$version" "$output"
        exit 1
    fi
done

# The headers of a free-threaded Python define this macro.
rm -f "$dir/config.cache"
output=$(configure --disable-daemon CPPFLAGS=-DPy_GIL_DISABLED) || { echo "$output" && exit 1; }
if ! grep -qx "HAVE_PYTHON_BINDING='no'" "$dir/config.log"; then
    echo "configure accepts a free-threaded Python"
    exit 1
fi
