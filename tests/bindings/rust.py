# SPDX-License-Identifier: Apache-2.0
"""Runs `cargo test` on the Rust crates, and compares shmbus-sys with libbus."""

import re
import runpy
import signal
import types

import harness
import pytest
import toolchain

generate = types.SimpleNamespace(**runpy.run_path(harness.SOURCE / "bindings/rust/generate.py"))
INTERFACE = generate.Interface()


pytestmark = toolchain.UNSANITIZED


@pytest.fixture(scope="module")
def tools():
    with toolchain.started() as started:
        yield started


def test_is_generated():
    """The generated files match the C headers."""
    for path, text in generate.outputs(INTERFACE).items():
        assert path.read_text() == text, f"{path} is out of date: run bindings/rust/generate.py"


@toolchain.NEEDS_CARGO
@pytest.mark.slow
def test_cargo_test(tools, report_case):
    """cargo test passes without a warning."""
    # With RUSTC_BOOTSTRAP, rustdoc also checks why a compile_fail example fails.
    # The tests share a process, in which a record that one of them loses would fail the commits of
    # the others. So they run one at a time.
    command = *tools.cargo("test", "bindings/rust"), "--no-fail-fast"
    done = tools.attempt(*command, RUSTC_BOOTSTRAP=1, RUST_TEST_THREADS=1)
    output = (done.stdout + done.stderr).decode(errors="replace")
    results = toolchain.report(report_case, output, r"^test (?P<name>.*) \.\.\. (?P<result>\w+)$")
    assert done.returncode == 0 and "\nwarning" not in output, output
    assert "shmbus: jobs-0: the job at offset 0 was dropped without an answer" in output, output
    assert "loans" in results and any("compile fail" in name for name in results), output


def facts():
    """Yields pairs of integer expressions, in C and in Rust, that must be equal."""
    for name, (kind, _) in INTERFACE.constants.items():
        if not kind.startswith("&"):
            yield name, name
    for name, kind in INTERFACE.aliases.items():
        if kind == "c_int":
            yield f"sizeof(enum {name})", f"size_of::<{name}>()"
    for name, fields in INTERFACE.structs.items():
        if fields:
            yield f"sizeof(struct {name})", f"size_of::<{name}>()"
            yield f"_Alignof(struct {name})", f"align_of::<{name}>()"
        for field, _ in fields or []:
            member = field.removeprefix("r#")
            yield f"offsetof(struct {name}, {member})", f"offset_of!({name}, {field})"
            size = f"size_of_val(&{name}::default().{field})"
            yield f"sizeof ((struct {name} *)0)->{member}", size


C_PROGRAM = """#include <bus/bus.h>
#include <bus/lock.h>
#include <bus/table.h>
#include <stdio.h>
static const long long facts[] = {%s};
int main(void) {
    for (size_t i = 0; i < sizeof facts / sizeof *facts; i++)
        printf("%%lld\\n", facts[i]);
}
"""
RUST_PROGRAM = """use shmbus::sys::*;
use std::mem::{align_of, size_of, size_of_val};
macro_rules! offset_of {
    ($type:ty, $field:ident) => {{
        let value = <$type>::default();
        &value.$field as *const _ as usize - &value as *const _ as usize
    }};
}
fn main() {
    for fact in [%s] {
        println!("{fact}");
    }
    eprintln!("{:?}", [%s]);
}
"""


@toolchain.NEEDS_CARGO
def test_layouts_and_symbols(tools):
    """shmbus-sys matches libbus.

    Compares the results of the two compilers, and links every function."""
    pairs = list(facts())
    c_source, rust_source = tools.directory / "layout.c", tools.directory / "layout.rs"
    c_source.write_text(C_PROGRAM % ",\n".join(c for c, _ in pairs))
    addresses = ",\n".join(f"{name} as *const ()" for name in INTERFACE.functions)
    values = ",\n".join(f"{rust} as i64" for _, rust in pairs)
    rust_source.write_text(RUST_PROGRAM % (values, addresses))
    in_c = tools.run(tools.compile(c_source)).split()
    in_rust = tools.run(tools.compile_rust(rust_source)).split()
    assert len(in_c) == len(in_rust) == len(pairs)
    different = [row for row in zip(pairs, in_c, in_rust) if row[1] != row[2]]
    assert not different, different
    symbols = tools.run("nm", "-D", "--defined-only", toolchain.LIBRARY / "libbus.so").splitlines()
    omitted = "".join(path.read_text() for path in generate.OMITTED)
    exported = {name.split("@")[0] for _, kind, name in map(str.split, symbols) if kind != "A"}
    exported -= set(re.findall(r"(?m)^\w.*?\b(bus_\w+)\(", omitted))
    assert exported == set(INTERFACE.functions), exported ^ set(INTERFACE.functions)


HANGING_SERVER = """use shmbus::*;
use std::{env, thread};
fn serve(name: &str) -> Result<()> {
    let config = Config::new().set("max.job.duration.ms", 0);
    Server::new(&Bus::open(&config)?, name, &config)?.run::<&str>(|_| loop {
        thread::park();
    })
}
fn main() -> Result<()> {
    match env::args().nth(1).unwrap().as_str() {
        "main" => serve("main"),
        _ => thread::spawn(|| serve("other")).join().unwrap(),
    }
}
"""


@toolchain.NEEDS_CARGO
def test_hanging_server(tools):
    """A handler that hangs ends the process only on the main thread."""
    source = tools.directory / "hang.rs"
    source.write_text(HANGING_SERVER)
    program = tools.compile_rust(source)

    servers = []
    for name in "other", "main":
        tools.bus.busctl("queue", "create", name, "-c", "share.record.lock.duration.ms=300")
        tools.bus.busctl("produce", name, stdin="request\n")
        servers.append(tools.spawn(program, name))

    other, main = servers
    assert main.wait() == 1 and "the handler of offset 0 hangs" in main.err(), main.tail()
    other.wait_for_line("the handler of offset 0 hangs")
    other.signal(signal.SIGTERM)
    assert other.wait() == -signal.SIGTERM, other.tail()
