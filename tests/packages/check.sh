#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the packages that `./quickstart deb` has built from the release tarball, without installing
# them. It then makes the remaining checks of `make distcheck` in the same build directory, which
# saves a second compilation.
set -eu
cd "$(dirname "$0")/../../build/deb"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tarball=$(realpath ../shmbus-*.tar.xz)
source=$PWD/$(basename "$tarball" .tar.xz)

# expect_empty PROBLEM TEXT: fails unless TEXT is empty.
expect_empty() {
    [ -z "$2" ] || { printf '%s:\n%s\n' "$1" "$2" >&2 && exit 1; }
}

echo "== lintian"
lintian --allow-root --fail-on error,warning ./*.changes

echo "== the autopkgtest of the clients, on the unpacked packages"
root=$work/root
for package in ./*.deb; do
    dpkg-deb --extract "$package" "$root"
done
expect_empty "a package has a file of systemd" \
    "$(find "$root" ! -path '*/doc/shmbus/*' \( -name 'busctl*' -o -name _busctl \))"
libraries=$root/usr/lib/$(dpkg-architecture -q DEB_HOST_MULTIARCH)
mkdir "$work/test"
(cd "$source" && AUTOPKGTEST_TMP=$work/test PATH=$root/usr/bin:$root/usr/sbin:$PATH \
    CPATH=$root/usr/include LIBRARY_PATH=$libraries LD_LIBRARY_PATH=$libraries \
    PKG_CONFIG_PATH=$libraries/pkgconfig CMAKE_PREFIX_PATH=$root/usr \
    PYTHONPATH=$root/usr/lib/python3/dist-packages debian/tests/clients)

echo "== the ABI"
"$source/tests/packages/abi.sh" "$libraries/libbus.so.0" "$root/usr/include"

echo "== make install, uninstall, dist and distclean"
cd "$source/obj"
# A rule that ignores DESTDIR must fail, as it does for any user but root.
protect=()
[ "$(id -u)" -ne 0 ] || protect=(unshare --mount sh -c 'mount --bind -r /usr /usr && exec "$@"' sh)
"${protect[@]}" make -s install DESTDIR="$work/staged" >/dev/null
"${protect[@]}" make -s uninstall DESTDIR="$work/staged" >/dev/null
expect_empty "make uninstall leaves files" "$(find "$work/staged" ! -type d)"
make -s distdir
mv "${source##*/}" "$work/repacked"
make -s distclean >/dev/null
expect_empty "make distclean leaves files" "$(find . ! -type d)"

# debhelper writes to debian/, and updates config.guess and config.sub.
tar -xf "$tarball" -C "$work"
for copy in "$source" "$work/repacked"; do
    expect_empty "$copy differs from the tarball" \
        "$(diff -rq -x debian -x obj -x config.guess -x config.sub "$work/${source##*/}" "$copy")"
done
echo "== the packages and the tarball are in order"
