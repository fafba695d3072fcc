# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Provides the dependencies of ./quickstart, which names them as Debian does. With apt, it installs
# them. On another system, it prints the command that does.

package_table=${top:?}/packaging/quickstart/packages.txt
unavailable_list=$top/build/.unavailable # the optional packages that apt does not offer here
optional=()                              # the packages without which install_packages continues

# ---- what is missing ----------------------------------------------------------------------------

# table_field PACKAGE COLUMN: prints a field of packages.txt, or nothing if PACKAGE has no row.
table_field() {
    local -A column=([probe]=1 [dnf]=2 [pacman]=3 [apk]=4)
    local row
    while read -ra row; do
        [ "${row[0]-}" != "$1" ] || echo "${row[${column[$2]}]}"
    done <"$package_table"
}

# probe KIND:NAME: succeeds if the system has that program, header or library.
# shellcheck disable=SC2086 # CC, CXX and CPPFLAGS may have several words
probe() {
    local name=${1#*:} python=${PYTHON:-python3}
    case $1 in
    compiler:c) ${CC:-cc} --version ;;
    compiler:c++) ${CXX:-c++} --version ;;
    gnu:*) "$name" --version ;; # the programs of BusyBox lack this option, and others that we use
    header:*) ${CC:-cc} ${CPPFLAGS-} -E - <<<"#include <$name>" ;;
    library:*) pkg-config --exists "$name" ;;
    program:*) command -v "$name" ;;
    python:*) "$python" -c "import $name" ;;
    python-header:*)
        [ -f "$("$python" -c 'import sysconfig; print(sysconfig.get_path("include"))')/$name" ]
        ;;
    esac >/dev/null 2>&1
}

is_installed() {
    dpkg-query -W -f='${db:Status-Status}\n' "$1" 2>/dev/null | grep -qx installed
}

# missing PACKAGE[=VERSION]…: prints the packages that are not installed. Without apt, it omits those
# that packages.txt does not list: configure or the test that needs one reports it.
missing() {
    local package
    if uses_apt; then
        for package in "$@"; do
            is_installed "${package%%=*}" || echo "$package"
        done
    else
        for package in "$@"; do
            probe "$(table_field "$package" probe)" || echo "$package"
        done
    fi
}

# ---- systems without apt ------------------------------------------------------------------------

# print_install_command PACKAGE…
print_install_command() {
    local -A commands=([dnf]='dnf install' [pacman]='pacman -S --needed' [apk]='apk add')
    local manager package name names=() others=()
    manager=$(package_manager)

    for package in "$@"; do
        name=-
        [ -z "$manager" ] || name=$(table_field "$package" "$manager")
        if [ "$name" = - ]; then others+=("$package"); else names+=("$name"); fi
    done

    [ "${#names[@]}" -eq 0 ] || echo "    ${commands[$manager]} ${names[*]}"
    [ "${#others[@]}" -eq 0 ] ||
        echo "    # from a package or from source, what Debian calls: ${others[*]}"
}

# report_missing NEEDED…
report_missing() {
    local needed extras
    mapfile -t needed < <(missing "$@")
    mapfile -t extras < <(missing "${optional[@]}")

    if [ "${#extras[@]}" -gt 0 ]; then
        say "some optional packages are missing; to add them, as root:"
        print_install_command "${extras[@]}"
    fi
    [ "${#needed[@]}" -eq 0 ] ||
        fail "some required packages are missing. Install them as root, and run this again:
$(print_install_command "${needed[@]}")
See \"Other distributions\" in docs/install.md."
}

# ---- systems with apt ---------------------------------------------------------------------------

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

# apt ARGUMENT…: runs apt-get as root, waiting for the lock if a new machine is still updating.
apt() {
    # Ubuntu's needrestart would otherwise restart the machine's services, unseen in the log.
    as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get -q -o DPkg::Lock::Timeout=300 "$@"
}

# Prints why apt-get cannot be run as root, or nothing if it can.
no_root() {
    if [ "$(id -u)" -eq 0 ]; then
        return
    elif ! command -v sudo >/dev/null; then
        echo "sudo is not installed"
    elif ! sudo -p "[sudo] password for %p, to install packages: " true >&2; then
        echo "sudo failed"
    fi
}

# unavailable PACKAGE[=VERSION]…: prints the packages of which apt offers no usable version.
unavailable() {
    local policy package version
    policy=$(LC_ALL=C apt-cache policy "${@%%=*}")

    for package in "$@"; do
        version=$(grep -A 2 -xF "${package%%=*}:" <<<"$policy" | sed -n 's/^ *Candidate: //p')
        case $package:$version in
        *: | *:'(none)') echo "$package" ;;
        libraft-dev:*) [[ $version == "${raft_version:?}"[-+]* ]] || echo "$package" ;;
        esac
    done
}

# missing_optional: prints the optional packages that are missing, and that apt may offer.
missing_optional() {
    missing "${optional[@]}" | grep -vxF -f <(cat "$unavailable_list" 2>/dev/null)
}

# install_with_apt NEEDED…
install_with_apt() {
    local needed extras why absent is_updated=true
    mapfile -t needed < <(missing "$@")
    mapfile -t extras < <(missing_optional)
    [ -n "${needed[*]}${extras[*]}" ] || return 0

    why=$(no_root)
    if [ -n "$why" ]; then
        [ "${#needed[@]}" -eq 0 ] || fail "some packages are missing, and $why. As root, run:
    apt-get update && apt-get install ${needed[*]}$(has_compiler || printf '\n    apt-get install clang-22')
Or see \"Without root\" in docs/install.md."
        say "$why; continuing without installing ${extras[*]}"
        return
    fi

    if ! try_step "updating the package lists" apt update --error-on=any; then
        say "apt-get update failed; continuing with the existing lists"
        is_updated=false
    fi

    # apt installs nothing if one name is unknown, and the releases differ in their packages.
    absent=$(unavailable "${needed[@]}" "${extras[@]}")
    why=$(printf '%s\n' "${needed[@]}" | grep -xF "$absent" | paste -sd ' ')
    [ -z "$why" ] || fail_step "apt does not offer these packages: $why
Check the network and apt's sources. On Ubuntu, run: sudo add-apt-repository universe"
    mapfile -t extras < <(printf '%s\n' "${extras[@]}" | grep . | grep -vxF "$absent")

    # Without this record, each later run would need root again to search for the same packages.
    ! $is_updated || echo "$absent" >>"$unavailable_list"

    set -- "${needed[@]}" "${extras[@]}"
    [ $# -gt 0 ] || return 0
    try_step "installing $# packages" apt -y --no-install-recommends install "$@" && return
    [ -z "$(missing "${needed[@]}")" ] || fail_step "apt-get cannot install the packages; see above."
    say "apt-get failed, see ${log:?}; continuing without ${extras[*]}"
}

# unpack DIRECTORY PACKAGE…: extracts packages of this system without installing them.
unpack() {
    local to=$1 package
    shift
    mkdir -p "$to"
    (cd "$to" && apt-get -q download "$@") || return
    for package in "$to"/*.deb; do
        dpkg-deb -x "$package" "$to" && rm "$package" || return
    done
}

# ---- all systems --------------------------------------------------------------------------------

# configure finds the compiler in the same way. It also reports a CC that is too old.
has_compiler() {
    [ -n "${CC-}" ] || "$top/packaging/find_compiler.sh" >/dev/null
}

require_compiler() {
    has_compiler || fail "shmbus needs GCC 16 or Clang 22, and this system has neither. Install one of
them; Debian 13 has the package clang-22, and Debian 12 has it among its security updates.
Or use the bundle, the wheels or the container image, which need no compiler; see docs/install.md."
}

# install_packages NEEDED…: provides the packages NEEDED, those in `optional`, a current compiler and
# C-Raft. Only an optional package may still be missing afterwards.
install_packages() {
    local optional=("${optional[@]}")

    if uses_apt; then
        has_raft || optional+=(libraft-dev)
        has_compiler || optional+=(clang-22)
        install_with_apt "$@"
        require_compiler
        has_raft || unpack_raft
    else
        report_missing "$@" libraft-dev
        require_compiler
    fi
}
