#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that a C++ program can include the public headers, link libbus.so and run.
set -eu
: "${top_srcdir:?is set by make check}" "${top_builddir:?is set by make check}"
compiler=$(command -v "${CXX:-c++}" || command -v g++ || command -v clang++ || true)
[ -n "$compiler" ] || { echo "no C++ compiler: apt-get install g++" && exit 77; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# If the library was built with a sanitizer, the program must use the same one.
read -ra mode <<<"${MODE_CFLAGS-}"
[[ ${#mode[@]} -eq 0 || ${CC-} != *clang* ]] || compiler=${CC/clang/clang++}
"$compiler" -std=c++11 -Wall -Wextra -Werror -pedantic "${mode[@]}" -I"$top_srcdir/libbus" \
    "$top_srcdir/tests/unit/cxx_headers.cc" -o "$work/program" \
    -L"$top_builddir/.libs" -lbus -Wl,-rpath,"$top_builddir/.libs"
"$work/program"
