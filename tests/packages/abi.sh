#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# usage: tests/packages/abi.sh [--record] LIBRARY [INCLUDE_DIR]
#
# Fails if libbus.so and its headers have lost or changed a part of the stable ABI in libbus.abi.
# Additions pass. --record rewrites that file instead. It describes 64-bit systems.
#
# libabigail reads a small generated library, with a variable for each exported function and each
# enum. The debug information of libbus itself has private types, and lacks the error codes and
# macros, which programs compile in.
set -euo pipefail
export LC_ALL=C
here=$(dirname "$0")
record=$here/libbus.abi
mode=check
[ "${1-}" != --record ] || { mode=record && shift; }
library=${1:?usage: $0 [--record] LIBRARY [INCLUDE_DIR]}
compile=(gcc -std=gnu11 -I "${2:-$here/../../libbus}" -include bus/bus.h -x c)
command -v abidw >/dev/null || { echo "abidw is missing: install abigail-tools" >&2 && exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The name of a function's variable includes its symbol version.
print_interface() {
    nm -D --defined-only "$library" |
        sed -nE 's/.* (bus_\w+)@@(LIBBUS_[0-9.]+)$/typeof(\1) *\1_\2;/p' | tr . _
    "${compile[@]}" -E /dev/null | sed -nE 's/^enum (bus_\w+) \{.*/enum \1 enum_\1;/p'
    echo 'enum macros {'
    "${compile[@]}" -E -dM /dev/null | sort |
        sed -nE '/BUS_VERSION/d; s/^#define (BUS_\w+) [^"]+$/MACRO_\1 = \1,/p'
    echo '} macros;'
}

print_interface | "${compile[@]}" -g -shared -nostdlib -o "$work/interface.so" \
    -Wl,-soname,"$(objdump -p "$library" | awk '$1 == "SONAME" { print $2 }')" -
abidw --no-architecture --no-comp-dir-path --no-corpus-path --no-show-locs --type-id-style hash \
    --no-write-default-sizes --out-file "$work/libbus.abi" "$work/interface.so"

if [ "$mode" = record ]; then
    cp "$work/libbus.abi" "$record"
elif ! abidiff --no-default-suppression --no-added-syms "$record" "$work/libbus.abi"; then
    echo "$library differs from the recorded ABI: see \"The ABI\" in docs/design/releases.md" >&2
    exit 1
fi
