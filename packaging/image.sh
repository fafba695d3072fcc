#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Makes the file system of the container image: the bundle, this system's glibc and /bin/sh, and the
# user shmbus with its directories. Needs root.
#
#     image.sh BUNDLE ROOT    creates ROOT from the directory that bundle.sh has made
set -euo pipefail
umask 022
bundle=$(realpath "${1:?usage: image.sh BUNDLE ROOT}")
root=${2:?usage: image.sh BUNDLE ROOT}
uid=9092 # as in the Containerfile

mkdir "$root"
cd "$root"
mkdir -p bin dev proc usr etc/shmbus run/shmbus var/lib/shmbus
mkdir -m 1777 tmp
cp -a "$bundle" usr/local
cp /bin/sh bin
ldd /bin/sh "$bundle/sbin/busd" "$bundle/bin/shmbusctl" "$bundle"/lib/shmbus/bin/* |
    grep -oE '\s/(usr/)?lib[^ ]*' | sort -u | xargs cp --parents -t .
cp --parents -t . /usr/share/doc/{libc6,dash}/copyright /lib/terminfo/x/xterm
printf '%s\n' root:x:0:0::/:/bin/sh "shmbus:x:$uid:$uid::/var/lib/shmbus:/bin/sh" >etc/passwd
printf '%s\n' root:x:0: "shmbus:x:$uid:" >etc/group
# A new volume takes the owner and the mode of the directory at which it is mounted.
chown "$uid:$uid" var/lib/shmbus
chmod 700 var/lib/shmbus
# busd trusts only the directories of root and of its own user, and may run as any user. So root owns
# the others, and each user may create a socket, but not replace that of another.
chmod 1777 run/shmbus
