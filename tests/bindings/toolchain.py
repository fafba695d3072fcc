# SPDX-License-Identifier: Apache-2.0
"""Builds and runs programs in C, C++, Python and Rust against the libbus of the build directory."""

import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys

import harness
import pytest

LIBRARY = harness.BUILD / ".libs"
WARNINGS = ["-Wall", "-Wextra", "-Wpedantic", "-Wshadow", "-Wconversion", "-Werror"]

# configure leaves a variable empty if it has disabled the binding.
CC = os.environ.get("CC", "cc").split()
CXX = os.environ.get("CXX", "c++").split()
CARGO = os.environ.get("CARGO", shutil.which("cargo", path="/usr/bin") or "")
HAVE_PYTHON = os.environ.get("HAVE_PYTHON_BINDING", "yes") == "yes"

# The markers of the cases that build or run such programs.
UNSANITIZED = pytest.mark.unsanitized("third-party programs are built without a sanitizer")
NEEDS_CARGO = pytest.mark.needs("cargo", found=CARGO)
NEEDS_CXX = pytest.mark.needs("a C++20 compiler", found=CXX)
NEEDS_PYTHON = pytest.mark.needs("python3-dev", found=HAVE_PYTHON)


def report(report_case, output, pattern):
    """Reports the cases of another test runner with the fixture `report_case`, and returns their
    results. `pattern` has the groups `name` and `result`."""
    results = {found["name"]: found["result"] for found in re.finditer(pattern, output, re.M)}
    for name, result in results.items():
        report_case(name, result.lower() == "ok")
    return results


class Toolchain:
    """A running busd, a directory for programs, and the environment that connects them."""

    def __init__(self, bus):
        self.bus = bus
        self.directory = bus.directory / "programs"
        self.directory.mkdir()
        version = re.search(
            r"AC_INIT\(\[shmbus\], \[(.*?)\]", (harness.SOURCE / "configure.ac").read_text()
        )[1]
        (self.directory / "libbus.pc").write_text(
            f"Name: libbus\nDescription: uninstalled\nVersion: {version}\nLibs: -L{LIBRARY} -lbus\n"
        )
        self.rustc = pathlib.Path(CARGO).with_name("rustc") if CARGO else None
        # The harness changes HOME, where rustup and pyenv have their files.
        self.env = {
            **{k: v for k, v in os.environ.items() if k not in ("MAKEFLAGS", "MFLAGS")},
            "BUS_SOCKET": str(bus.socket),
            "CARGO_HOME": str(self.directory / "cargo"),
            "CARGO_INCREMENTAL": "0",
            "CARGO_PROFILE_DEV_DEBUG": "0",
            "CARGO_PROFILE_TEST_DEBUG": "0",
            "CARGO_TARGET_DIR": str(self.directory / "target"),
            "LD_LIBRARY_PATH": str(LIBRARY),
            "NODE_PATH": str(harness.BUILD / "tests/interop/clients/node_modules"),
            "PKG_CONFIG_PATH": str(self.directory),
            "PYTHONPATH": str(harness.BUILD / "bindings/python"),
            "RUST_BACKTRACE": "0",
            "RUSTC": str(self.rustc),
            "RUSTDOC": str(self.rustc).removesuffix("c") + "doc",
        }

    def attempt(self, *arguments, stdin=b"", **variables):
        """Runs a program with additional environment variables. Returns a CompletedProcess."""
        return subprocess.run(
            [str(argument) for argument in arguments],
            input=stdin,
            capture_output=True,
            cwd=self.directory,
            env={**self.env, **{name: str(value) for name, value in variables.items()}},
            timeout=15 * harness.TIMEOUT_S,
            check=False,
        )

    def run(self, *arguments, **options):
        """Runs a program that must succeed. Returns its output as text."""
        done = self.attempt(*arguments, **options)
        output = done.stdout.decode(errors="replace")
        assert done.returncode == 0, f"{done.args}\n{output}{done.stderr.decode(errors='replace')}"
        return output

    def spawn(self, *arguments):
        return self.bus.spawn(arguments, pathlib.Path(arguments[0]).name, env=self.env)

    def compile(self, source, *flags, compiler=None):
        """Compiles a program in C or C++, and returns its path."""
        is_cxx = source.suffix == ".cpp"
        program = self.directory / source.name.replace(".", "-")
        self.run(
            *(compiler or (CXX if is_cxx else CC)),
            "-std=c++20" if is_cxx else "-std=c11",
            *WARNINGS,
            *(f"-I{harness.SOURCE / path}" for path in ("libbus", "bindings/cpp/include")),
            *(source, "-o", program, *flags, f"-L{LIBRARY}", "-lbus", "-pthread"),
        )
        return program

    def cargo(self, command, directory):
        """Returns a cargo command line that does not write to the source tree."""
        manifest = harness.SOURCE / directory / "Cargo.toml"
        return [CARGO, command, "--frozen", "-j2", "--manifest-path", manifest]

    def compile_rust(self, source):
        """Compiles a program that uses the crate shmbus, and returns its path."""
        self.run(*self.cargo("build", "bindings/rust"))
        crates = self.directory / "target/debug"
        program = self.directory / source.name.replace(".", "-")
        self.run(
            *(self.rustc, "--edition=2021", "-Dwarnings", source, "-o", program),
            *(f"--extern=shmbus={crates}/libshmbus.rlib", f"-L{crates}/deps", f"-L{LIBRARY}"),
        )
        return program

    def python_with(self, module):
        """Returns an interpreter that has `module`, or None. Debian's may not be the default."""
        for python in sys.executable, "/usr/bin/python3":
            command = python, "-c", f"import {module}"
            if shutil.which(python) and self.attempt(*command).returncode == 0:
                return python
        return None


@contextlib.contextmanager
def started(**settings):
    """Starts busd and yields a Toolchain for it."""
    # A loaded machine must not cause the revocation of a loan.
    settings = {"append.lock.timeout.ms": 60000, **harness.SMALL_SEGMENTS, **settings}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        yield Toolchain(bus)
