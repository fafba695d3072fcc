#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks each model in this directory, or the given ones, with an exhaustive search by spin.
#
# A comment line "Broken: MACRO" in a model names a variant, selected with -DMACRO, that leaves out
# one step of the protocol. spin must find an error in each, which shows that the model can fail and
# that the step is needed. Every model must have at least one.
set -eu
command -v spin >/dev/null || { echo "spin is not installed" && exit 77; }
[ $# -gt 0 ] || set -- "$(dirname "$0")"/*.pml
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# search MODEL [-DMACRO]: leaves the verifier's output in $work/log.
search() {
    cp "$1" "$work/model.pml"
    shift
    (cd "$work" && spin "$@" -a model.pml &&
        gcc -w -DSAFETY -DNOFAIR -DMEMLIM=1024 -o pan pan.c && ./pan -n -m100000 -w20) \
        >"$work/log" 2>&1 || true
}

bad=0
fail() {
    echo "not ok - $1"
    sed 's/^/# /' "$work/log"
    bad=1
}

for model in "$@"; do
    name=$(basename "$model")
    search "$model"
    if grep -q 'errors: 0$' "$work/log" && ! grep -qE 'too small|not completed' "$work/log"; then
        echo "ok - $name: no error in $(awk '/states, stored/ { print $1 }' "$work/log") states"
    else
        fail "$name"
    fi
    mapfile -t variants < <(sed -nE 's/^[ *]*Broken: ([A-Z0-9_]+).*/\1/p' "$model")
    [ ${#variants[@]} -gt 0 ] || fail "$name has no broken variant"
    for variant in "${variants[@]}"; do
        search "$model" "-D$variant"
        if error=$(grep -m1 -oE '(assertion violated.*|invalid end state) \(at depth' "$work/log"); then
            echo "ok - $name fails with $variant: ${error% (at depth}"
        else
            fail "$name does not fail with $variant"
        fi
    done
done
exit "$bad"
