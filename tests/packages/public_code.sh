#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Other projects compile some of our code, with compilers of their own choice. Checks that it needs
# nothing of C23: each public header is C11 and C++11, and the module that pip builds is C11.
# tests/bindings/cpp.py compiles the C++ binding as C++20.
. "$(dirname "$0")/../lint/files.sh"

bad=0
flags=(-Wall -Wextra -Werror -fsyntax-only -Ilibbus)
read -ra c <<<"${CC:-cc}"
read -ra cxx <<<"${CXX-c++}"

# check_headers LANGUAGE STANDARD COMPILER…
check_headers() {
    local header
    for header in libbus/bus/*.h; do
        "${@:3}" -x "$1" -std="$2" -Wpedantic "${flags[@]}" - <<<"#include <bus/${header##*/}>" ||
            { echo "$header: does not compile with -std=$2" && bad=1; }
    done
}

check_headers c c11 "${c[@]}"

if [ "${HAVE_PYTHON_BINDING-yes}" = yes ]; then
    include=$("${PYTHON:-python3}" -c 'import sysconfig; print(sysconfig.get_path("include"))')
    "${c[@]}" -std=c11 "${flags[@]}" -isystem "$include" bindings/python/src/*.c ||
        { echo "bindings/python/src: does not compile with -std=c11" && bad=1; }
fi

if [ "${#cxx[@]}" -eq 0 ]; then
    echo "there is no C++ compiler, so the public headers were not checked as C++"
    exit $((bad ? 1 : 77))
fi
check_headers c++ c++11 "${cxx[@]}"
exit "$bad"
