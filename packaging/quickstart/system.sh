# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Identifies the system for ./quickstart, and rejects one on which shmbus cannot work. This file
# must also run in the bash 3 of macOS.

# os_release NAME: prints a field of os-release(5), or nothing.
os_release() {
    sed -n "s/^$1=//p" /etc/os-release 2>/dev/null | tr -d "\"'"
}

is_debian_12() {
    [ "$(os_release VERSION_CODENAME)" = bookworm ]
}

# Other distributions offer dpkg and apt as tools, with an empty database.
uses_apt() {
    command -v apt-get >/dev/null && dpkg-query -W dpkg >/dev/null 2>&1
}

# Prints dnf, pacman or apk, or nothing if the system has another package manager.
package_manager() {
    case " $(os_release ID) $(os_release ID_LIKE) " in
    *' fedora '* | *' rhel '*) echo dnf ;;
    *' arch '*) echo pacman ;;
    *' alpine '*) echo apk ;;
    *) type -P dnf pacman apk | sed -n '1s,.*/,,p' ;;
    esac
}

unsupported() {
    fail "$1
Nothing was installed. docs/install.md lists the systems on which shmbus runs."
}

check_kernel() {
    [ "$(uname -s)" = Linux ] ||
        unsupported "shmbus needs Linux, and this is $(uname -s): use a virtual machine or a container."

    case $(uname -r) in
    4.4.*-Microsoft)
        unsupported "shmbus needs a Linux kernel, which WSL 1 does not have: use WSL 2."
        ;;
    [1-4].* | 5.[0-7].*)
        # Vendors add features to old kernels, and an image may be built for another machine.
        say "warning: busd needs the features of Linux 5.8, and may not start on this $(uname -r)"
        ;;
    esac
}

check_system() {
    check_kernel

    # A Raspberry Pi often runs a 32-bit system on a 64-bit kernel, so uname alone is not enough.
    case $(getconf LONG_BIT 2>/dev/null):$(uname -m) in
    32:* | *:armv[5-8]l | *:i?86)
        unsupported "shmbus needs a 64-bit system, and this one has 32 bits.
On a Raspberry Pi, install the 64-bit edition of its OS."
        ;;
    esac

    case $(os_release ID):$(os_release VERSION_ID) in
    debian:[89] | debian:1[01] | ubuntu:1?.* | ubuntu:2[01].*)
        unsupported "$(os_release PRETTY_NAME) is too old: it lacks OpenSSL 3 and autoconf 2.71.
Use Debian 12, Ubuntu 22.04 or a later release, or the container image."
        ;;
    esac

    [[ ${top:?} != *[[:space:]]* ]] ||
        fail "automake cannot build in '$top': move the source to a path without spaces"
}
