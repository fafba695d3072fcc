# SPDX-License-Identifier: Apache-2.0
"""Runs the GoogleTest suite of the C++ binding under AddressSanitizer and UBSan."""

import os
import re
import shutil
import signal
import subprocess

import harness
import pytest
import toolchain

BINDING = harness.SOURCE / "bindings/cpp"
SANITIZERS = "-fsanitize=address,undefined -fno-sanitize-recover=all"


pytestmark = toolchain.NEEDS_CXX


@pytest.fixture(scope="module")
def tools():
    with toolchain.started() as started:
        yield started


def has_gtest():
    command = "pkg-config", "--exists", "gtest"
    return shutil.which("pkg-config") and subprocess.run(command).returncode == 0


@pytest.mark.needs("libgtest-dev", found=has_gtest())
@pytest.mark.slow
def test_suite(tools, report_case):
    """The GoogleTest suite passes."""
    flags, compiler = SANITIZERS, toolchain.CXX
    if harness.SANITIZED:  # the program must have the same runtime as libbus
        flags = os.environ["MODE_CFLAGS"]
        if "clang" in os.environ["CC"]:
            compiler = os.environ["CC"].replace("clang", "clang++").split()
    flags = [flag for flag in flags.split() if "fuzzer" not in flag]
    source = BINDING / "tests/binding_test.cpp"
    program = tools.compile(
        source, "-g1", *flags, "-lgtest_main", "-lgtest", "-ldl", compiler=compiler
    )

    # These mostly wait, so they run beside the others.
    hanging = {
        name: tools.spawn(program, "--gtest_also_run_disabled_tests", f"--gtest_filter=*.{name}")
        for name in re.findall(r"TEST_F\(DISABLED_Hang, (\w+)", source.read_text())
    }
    done = tools.attempt(program)
    output = (done.stdout + done.stderr).decode(errors="replace")
    results = toolchain.report(
        report_case, output, r"^\[ +(?P<result>OK|FAILED) +\] (?P<name>\w+\.\w+)"
    )
    failures = re.findall(r"(?m)^.*/(.*: Failure\n.*\n.*)", output)
    assert not failures, failures  # on one line, which the summary of the run repeats
    sources = source, *source.parent.glob("*.hpp")
    expected = sum(each.read_text().count("\nTEST") for each in sources) - len(hanging)
    assert done.returncode == 0 and len(results) == expected, output
    assert "shmbus: Jobs-0: the job at offset 0 has failed: first failure" in output, output

    for name, process in hanging.items():
        ends = name.endswith("EndsProcess")
        assert process.wait() == int(ends), process.tail()
        assert (f"{name}-0: the handler of offset 0 hangs" in process.err()) == ends, process.tail()


def test_earlier_standard(tools):
    """Before C++20, the binding gives one error, and the C header that it names compiles."""
    command = *toolchain.CXX, "-std=c++17", "-fsyntax-only", "-xc++"
    includes = f"-I{harness.SOURCE}/libbus", f"-I{BINDING}/include"
    source = tools.directory / "earlier.cpp"

    source.write_text("#include <shmbus/shmbus.hpp>\n")
    errors = re.findall(r"error: .*", tools.attempt(*command, *includes, source).stderr.decode())
    assert len(errors) == 1 and "C++20" in errors[0] and "<bus/bus.h>" in errors[0], errors

    source.write_text("#include <bus/bus.h>\n")
    tools.run(*command, *includes, source)


@pytest.mark.needs("libgtest-dev", found=has_gtest())
@toolchain.UNSANITIZED
def test_latest_standard(tools):
    """The suite, which uses all of the binding, also compiles as C++23 without a warning."""
    includes = f"-I{harness.SOURCE}/libbus", f"-I{BINDING}/include"
    flags = "-std=c++2b", "-fsyntax-only", *toolchain.WARNINGS
    assert tools.run(*toolchain.CXX, *flags, *includes, BINDING / "tests/binding_test.cpp") == ""


@toolchain.UNSANITIZED
def test_readme(tools):
    """The programs in the README work.

    clang++ compiles them if possible, to show a second compiler's view."""
    blocks = re.findall(r"(?s)```cpp\n(.*?)```", (BINDING / "README.md").read_text())
    programs = []
    for index, text in enumerate(block for block in blocks if "int main" in block):
        source = tools.directory / f"readme{index}.cpp"
        source.write_text(text)
        clang = shutil.which("clang++-22")
        programs.append(tools.compile(source, compiler=clang and [clang]))

    pubsub, hello, consumer, worker, table = programs
    assert tools.run(pubsub) == "hello\nbye\n"
    assert tools.run(table) == "arm: idle\n"
    assert tools.run(hello) == "hello\n"
    for program in consumer, worker:
        process = tools.spawn(program)
        process.wait_for_line("hello")
        process.signal(signal.SIGTERM)
        assert process.wait() == 0 and process.lines() == ["hello"], process.tail()
