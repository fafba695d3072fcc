#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the memory orders of libbus/shm with herd7, against the C11 memory model (RC11).
# `make soak-long` runs it.
#
#     tests/model/litmus.sh [TEST...]    the default is every test in tests/model/litmus
#
# A test repeats the atomic operations of the functions that it names, so change both together. Its
# `exists` clause is the result that must be impossible. A comment line "Broken: MACRO[=VALUE]"
# names a variant with a weaker order, in which it must be possible. Every test must have one.
set -euo pipefail
[ $# -gt 0 ] || set -- "$(dirname "$0")"/litmus/*.litmus
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Debian 12 and 13 lack herdtools7. Unpacks it from Debian unstable, with the libraries that it
# needs, and sets `herd` to the command. Installs nothing on this machine.
unpack_herd() {
    local mirror package
    # shellcheck disable=SC2016 # apt-get expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' |
        sed -n 1p)
    : "${mirror:?apt knows no Debian mirror; install herdtools7, or run apt-get update}"
    local keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    echo "deb [signed-by=$keyring] $mirror sid main" >"$work/list"
    mkdir -p "$work/lists/partial"
    local apt=(apt-get -qq -o Dir::Etc::SourceList="$work/list" -o Dir::Etc::SourceParts=-
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)")
    "${apt[@]}" update
    (cd "$work" && "${apt[@]}" download {herdtools7,libc6,libgmp10}/sid)
    for package in "$work"/*.deb; do
        dpkg-deb --extract "$package" "$work"
    done
    local loader=("$work"/usr/lib/*/ld-linux-*)
    herd=("${loader[0]}" --library-path "${loader[0]%/*}" "$work/usr/bin/herd7"
        -set-libdir "$work/usr/share/herdtools7/herd")
}

# observe TEST [-DMACRO]: prints whether the `exists` clause holds Never, Sometimes or Always.
observe() {
    local model=()
    cpp -P -undef -imacros "$work/atomics.h" "$@" | sed '/^ *$/d' >"$work/test.litmus"
    ! grep -q '^C ' "$work/test.litmus" || model=(-model rc11.cat)
    "${herd[@]}" "${model[@]}" "$work/test.litmus" | awk '$1 == "Observation" { print $3 }'
}

# expect OBSERVATION DESCRIPTION TEST [-DMACRO]
expect() {
    if [ "$(observe "${@:3}")" = "$1" ]; then
        echo "ok - $2"
    else
        echo "not ok - $2"
        bad=1
    fi
}

cat >"$work/atomics.h" <<'TEXT'
#define ORDER(order) memory_order_##order
#define LOAD(at, order) atomic_load_explicit(at, ORDER(order))
#define STORE(at, value, order) atomic_store_explicit(at, value, ORDER(order))
#define ADD(at, value, order) atomic_fetch_add_explicit(at, value, ORDER(order))
#define CAS(at, seen, value, order, failure) \
    atomic_compare_exchange_strong_explicit(at, seen, value, ORDER(order), ORDER(failure))
#define FENCE(order) atomic_thread_fence(ORDER(order))
TEXT

herd=(herd7)
command -v herd7 >/dev/null || unpack_herd
bad=0
for test in "$@"; do
    name=$(basename "$test")
    expect Never "$name holds" "$test"
    mapfile -t variants < <(sed -nE 's/^ \* Broken: //p' "$test")
    [ ${#variants[@]} -gt 0 ] || { echo "not ok - $name has no broken variant" && bad=1; }
    for variant in "${variants[@]}"; do
        expect Sometimes "$name fails with $variant" "$test" "-D$variant"
    done
done
exit "$bad"
