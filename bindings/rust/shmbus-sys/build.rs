// SPDX-License-Identifier: Apache-2.0
//! Finds libbus with pkg-config.

use std::process::{exit, Command};

const LIBBUS: &str =
    concat!("libbus >= ", env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));

fn pkg_config(option: &str) -> String {
    let program = std::env::var_os("PKG_CONFIG").unwrap_or_else(|| "pkg-config".into());
    match Command::new(program).args([option, LIBBUS]).output() {
        Ok(output) if output.status.success() => {
            return String::from_utf8_lossy(&output.stdout).trim().to_owned();
        }
        Ok(output) => eprintln!(
            "{}pkg-config cannot find {LIBBUS}: install libbus-dev, or set PKG_CONFIG_PATH to the \
             directory of libbus.pc",
            String::from_utf8_lossy(&output.stderr)
        ),
        Err(error) => eprintln!("cannot run pkg-config: {error}: apt-get install pkg-config"),
    }
    exit(1);
}

fn main() {
    for suffix in ["", "_PATH", "_LIBDIR", "_SYSROOT_DIR"] {
        println!("cargo:rerun-if-env-changed=PKG_CONFIG{suffix}");
    }
    for flag in pkg_config("--libs").split_whitespace() {
        if let Some(directory) = flag.strip_prefix("-L") {
            println!("cargo:rustc-link-search=native={directory}");
        } else if let Some(library) = flag.strip_prefix("-l") {
            println!("cargo:rustc-link-lib={library}");
        }
    }
}
