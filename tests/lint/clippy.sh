#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs clippy on the Rust crates, their tests and the examples.
. "$(dirname "$0")/files.sh"

require_version cargo-clippy 0.1.63
export PKG_CONFIG_PATH=${top_builddir:?run by make check-style}
export CARGO_TARGET_DIR=$top_builddir/tests/clippy
unset MAKEFLAGS MFLAGS # the pipe of make's job server is closed here

for directory in bindings/rust examples; do
    cargo clippy --quiet --frozen --all-targets --manifest-path "$directory/Cargo.toml" -- -Dwarnings
done
