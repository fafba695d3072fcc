#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Builds libbus with --disable-daemon and musl, where no library of the daemon can be found, and
# tests it against the busd of this build. `make soak-long` runs it; it needs the package musl-tools.
set -euo pipefail
: "${top_srcdir:?run by make soak-long}" "${top_builddir:?}"
type clang-22 musl-gcc >/dev/null ||
    { echo "client_only.sh: apt-get install clang-22 musl-tools" >&2 && exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# musl-gcc runs Debian's GCC, which is too old. This compiler does not search the system's headers either.
mkdir bin include pkgconfig build
triplet=$(uname -m)-linux-musl
cat >bin/musl-clang <<TEXT
#!/bin/sh
exec clang-22 --target=$triplet -Qunused-arguments -nostdlibinc -isystem /usr/include/$triplet \\
    -B/usr/lib/$triplet -L/usr/lib/$triplet "\$@"
TEXT
chmod +x bin/musl-clang

# Debian has no zstd for musl, but its static library needs from glibc only the checking variants of
# three functions.
ln -s /usr/include/{linux,asm-generic,"$(uname -m)"-linux-gnu/asm,ut{hash,list}.h,zstd*.h} include
ln -s "$top_builddir/busd/busd" bin/busd
ln -s "$top_builddir/tools/busctl/busctl" bin/shmbusctl
cat >checked.c <<'TEXT'
#include <string.h>
void *__memcpy_chk(void *to, const void *from, size_t n) { return memcpy(to, from, n); }
void *__memmove_chk(void *to, const void *from, size_t n) { return memmove(to, from, n); }
void *__memset_chk(void *to, int byte, size_t n) { return memset(to, byte, n); }
TEXT
bin/musl-clang -w -shared -fPIC -Wl,-Bsymbolic,-u,ZSTD_compress,-u,ZSTD_decompress -o libzstd.so \
    checked.c "$(cc -print-file-name=libzstd.a)"
printf '%s\n' 'Name: zstd' 'Description: zstd' 'Version: 1.5' "Libs: -L$work -lzstd" \
    >pkgconfig/libzstd.pc

cd build
PKG_CONFIG_LIBDIR=$work/pkgconfig CONFIG_SHELL=/bin/sh "$top_srcdir/configure" --quiet \
    --enable-werror --disable-{daemon,cxx,python,rust} CC="$work/bin/musl-clang" CFLAGS=-O0 \
    CPPFLAGS="-isystem $work/include" LDFLAGS="-Wl,-rpath,$work"
make -s -j2 install DESTDIR="$work/staged"
PATH=$work/bin:$PATH make -s -j2 check TESTS=tests/system/client/producer_api.py ||
    { cat tests/system/client/producer_api.log && exit 1; }
