// SPDX-License-Identifier: Apache-2.0
//! Finds libbus with pkg-config.

use std::process::{exit, Command};

fn pkg_config(option: &str) -> String {
    let program = std::env::var_os("PKG_CONFIG").unwrap_or_else(|| "pkg-config".into());
    match Command::new(program).args([option, "libbus"]).output() {
        Ok(output) if output.status.success() => {
            return String::from_utf8_lossy(&output.stdout).trim().to_owned();
        }
        Ok(output) => eprintln!(
            "{}pkg-config cannot find libbus: install libbus-dev, or set PKG_CONFIG_PATH to the \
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
    // Before version 1, each minor release may change the interface.
    let series =
        concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"), ".");
    let version = pkg_config("--modversion");
    if !version.starts_with(series) {
        eprintln!("this version of shmbus-sys needs libbus {series}x, but {version} is installed");
        exit(1);
    }
    for flag in pkg_config("--libs").split_whitespace() {
        if let Some(directory) = flag.strip_prefix("-L") {
            println!("cargo:rustc-link-search=native={directory}");
        } else if let Some(library) = flag.strip_prefix("-l") {
            println!("cargo:rustc-link-lib={library}");
        }
    }
}
