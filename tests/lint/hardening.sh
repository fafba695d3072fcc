#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that the programs and libraries have a stack protector, full RELRO and, if they are
# optimized, the checks of _FORTIFY_SOURCE. The bundle and the image consist of the same files.
. "$(dirname "$0")/files.sh"
: "${top_srcdir:?run by make check}" "${top_builddir:?run by make check}"

[ "$HARDENED" = yes ] || { echo "this build is configured without hardening" && exit 77; }
cd "$top_builddir" || exit 1
bad=0

# expect FILE PATTERN WHAT
expect() {
    grep -qE "$2" <(readelf --wide --segments --dynamic --dyn-syms "$1") ||
        { echo "$1 lacks $3" && bad=1; }
}

built=(busd/busd tools/busctl/busctl .libs/libbus.so)
for optional in tools/forward/shmbus-forward bindings/python/.libs/_native.abi3.so \
    tools/mosquitto/.libs/shmbus_mosquitto.so; do
    [ ! -e "$optional" ] || built+=("$optional")
done
for file in "${built[@]}"; do
    expect "$file" __stack_chk_fail "a stack protector"
    expect "$file" GNU_RELRO "read-only relocations"
    expect "$file" BIND_NOW "immediate binding"
    expect "$file" 'GNU_STACK.* RW ' "a stack that is not executable"
    if grep -qE '^CFLAGS =.* -O[1-3s]' Makefile && [[ $file != bindings/* ]]; then
        expect "$file" 'printf_chk' _FORTIFY_SOURCE
    fi
done

# _FORTIFY_SOURCE replaces some calls of read() with __read_chk(), and so on. The tests that
# intercept such a function would miss those calls silently. Like warnings, the replacements depend
# on the compiler, so only CI checks them.
[ "${SHMBUS_CHECK-}" = whole ] || exit "$bad"
for variant in $(nm -D --undefined-only "${built[@]}" | grep -oE '\b__\w+_(chk|2)\b' | sort -u); do
    name=${variant#__} && name=${name%_*}
    for file in "$top_srcdir"/tests/{lib/faultshim.c,sim/local.mk,torture/local.mk}; do
        if grep -qE "(^|--wrap=)$name\b" "$file" && ! grep -qw "$variant" "$file"; then
            echo "$file intercepts $name, but not $variant" && bad=1
        fi
    done
done
exit "$bad"
