#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Prints the first C compiler that can build shmbus: GCC 16, Clang 22, or a later release of either.
# If there is none, it prints nothing and fails. configure and ./quickstart both use it.
#
#     find_compiler.sh COMMAND    checks only this compiler; if it is empty, tries the usual names
#     find_compiler.sh '' HOST    tries the names of cross compilers for this triplet
set -eu

if [ -n "${1-}" ]; then
    set -- "$1"
elif [ -n "${2-}" ]; then
    set -- "$2-gcc" "$2-gcc-16" "clang --target=$2" "clang-22 --target=$2"
else
    set -- gcc gcc-16 clang clang-22 cc
fi

# Clang defines __GNUC__ too, as 4.
for compiler; do
    # shellcheck disable=SC2086 # the command may have several words
    $compiler -std=c23 -E - >/dev/null 2>&1 <<'TEXT' || continue
#if __GNUC__ < 16 && __clang_major__ < 22
#error
#endif
TEXT
    echo "$compiler"
    exit 0
done
exit 1
