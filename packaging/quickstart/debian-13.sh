# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Downloads a package of Debian 13 on any system with apt, and verifies it. That needs no root, and
# leaves the machine's own sources and lists alone.

# Prints the Debian mirror that this machine uses. Ubuntu has none.
machine_mirror() {
    # shellcheck disable=SC2016 # apt-get expands it
    apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | sed -n 1p
}

# Prints the default Debian mirror of debootstrap, which Ubuntu packages too.
debootstrap_mirror() {
    local script
    if ! script=$(PATH=$PATH:/usr/sbin command -v debootstrap); then
        unpack debootstrap debootstrap >&2 || return
        script=debootstrap/usr/sbin/debootstrap
    fi
    sed -n 's/^DEF_MIRROR="\(.*\)"$/\1/p' "$script"
}

# download_package PACKAGE MIRROR: downloads into the current directory, which also holds the state
# of this run of apt. apt verifies the signature of the index, and the checksum of the package.
download_package() {
    [ -n "$2" ] || return
    rm -rf lists
    mkdir -p lists/partial empty
    install -m 644 "${top:?}/packaging/quickstart/debian-13.asc" key.asc
    echo "deb [arch=$(dpkg --print-architecture) target=Packages signed-by=$PWD/key.asc]" \
        "$2 trixie main" >sources.list

    # The machine's settings still apply, since they may name a proxy. Its hooks, its pins and any
    # permission to skip the verification must not.
    cat >apt.conf <<TEXT
#clear APT::Update;
#clear APT::Default-Release;
Acquire::AllowInsecureRepositories "false";
Acquire::AllowWeakRepositories "false";
APT::Get::AllowUnauthenticated "false";
Dir::Cache "$PWD";
Dir::Etc::Preferences "/dev/null";
Dir::Etc::PreferencesParts "$PWD/empty";
Dir::Etc::SourceList "$PWD/sources.list";
Dir::Etc::SourceParts "$PWD/empty";
Dir::State::Lists "$PWD/lists";
Dir::State::status "/dev/null";
TEXT
    apt-get -q -c apt.conf update && apt-get -q -c apt.conf download "$1"
}

# from_debian_13 PACKAGE COMMAND…: downloads the package into a temporary directory, and runs the
# command there, with the package's file as its last argument.
from_debian_13() (
    # When root runs apt, it verifies as the user _apt, which may have no access to the source tree
    # or to TMPDIR.
    umask 022
    work=$(mktemp -d /tmp/shmbus-debian-XXXXXX) || exit
    trap 'rm -rf "$work"' EXIT
    chmod 755 "$work" && cd "$work" || exit

    if [ -n "${SHMBUS_DEBIAN_MIRROR-}" ]; then
        download_package "$1" "$SHMBUS_DEBIAN_MIRROR" || exit
    else
        download_package "$1" "$(machine_mirror)" ||
            download_package "$1" "$(debootstrap_mirror)" || exit
    fi
    "${@:2}" "$1"_*.deb
)
