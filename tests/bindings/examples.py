# SPDX-License-Identifier: Apache-2.0
"""Builds the examples as a user does, against an installed library, and runs them."""

import os
import shutil
import signal
import sys

import harness
import tap
import toolchain

toolchain.skip_if_sanitized()
EXAMPLES = harness.SOURCE / "examples"
# Only these parts, because a complete installation relinks programs that other tests are running.
INSTALL = ["busincludeHEADERS", "libLTLIBRARIES", "pkgconfigDATA", "cxxincludeHEADERS", "cmakeDATA"]
greetings = []


def installed(name):
    (path,) = (tools.directory / "root").rglob(name)
    return path


def install():
    targets = [f"install-{part}" for part in INSTALL]
    tools.run("make", "-C", harness.BUILD, *targets, f"DESTDIR={tools.directory}/root")
    tools.env["LD_LIBRARY_PATH"] = str(installed("libbus.so").parent)
    tools.env["PKG_CONFIG_PATH"] = str(installed("libbus.pc").parent)
    tools.env["PKG_CONFIG_SYSROOT_DIR"] = str(tools.directory / "root")


def cmake_builds():
    package = f"-Dshmbus_DIR={installed('shmbus-config.cmake').parent}"
    warnings = " ".join(toolchain.WARNINGS)
    tools.run("cmake", "-S", EXAMPLES, "-B", "cmake", package, CFLAGS=warnings, CXXFLAGS=warnings)
    tools.run("cmake", "--build", "cmake")
    other = tools.directory / "other"
    other.mkdir()
    (other / "CMakeLists.txt").write_text("project(x NONE)\nfind_package(shmbus 0.0 REQUIRED)\n")
    done = tools.attempt("cmake", "-S", other, "-B", other / "build", package)
    assert done.returncode != 0 and b"compatible" in done.stderr, done


def pkg_config_builds():
    flags = tools.run("pkg-config", "--cflags", "--libs", "shmbus").split()
    tools.run(*toolchain.CXX, "-std=c++20", EXAMPLES / "hello/hello.cpp", "-o", "hello", *flags)


def cargo_builds():
    tools.run(*tools.cargo("build", "examples"), RUSTFLAGS="-Dwarnings")


def hello(language, *command):
    greetings.append(f"hello from {language}")
    assert tools.run(*command).splitlines() == greetings


def frames():
    tools.run("cmake/camera", 3)
    lines = tools.run(numpy_python, EXAMPLES / "frames/viewer.py", 3).splitlines()
    assert lines[2] == "frame 2: 640x480, mean 2, 307200 pixels changed", lines


def request_reply():
    assert b"NO_RESPONDERS" in tools.attempt("target/debug/client", "early").stderr
    server = tools.spawn(tools.directory / "target/debug/server")
    server.until(lambda _: tools.attempt("target/debug/client", "ready").returncode == 0, "a reply")
    assert tools.run("target/debug/client", "ping", "pong") == "PING\nPONG\n"
    assert tools.run("target/debug/client", "again") == "AGAIN\n"


def kafkajs():
    consumer = tools.spawn(tools.directory / "cmake/orders")
    consumer.until(lambda _: "orders" in tools.bus.busctl("topic", "list").stdout, "the topic")
    tools.run("node", EXAMPLES / "kafkajs/producer.js", "%s:%d" % tools.bus.kafka()[0])
    consumer.wait_for_line("order-2")
    consumer.signal(signal.SIGINT)
    assert consumer.wait() == 0, consumer.tail()
    items = enumerate(("tea", "cake", "jam"))
    assert consumer.lines() == [f'order-{index} {{"item":"{item}"}}' for index, item in items]


def all_are_covered():
    tested = {"frames", "hello", "kafkajs", "request_reply"}
    tested |= {"exactly_once", "latest", "workers"}  # by bindings/python/tests
    present = {path.name for path in EXAMPLES.iterdir() if path.is_dir()} - {"build", "target"}
    assert present == tested, present ^ tested


with toolchain.started(listeners="127.0.0.1:0") as tools:
    numpy_python = tools.python_with("numpy")
    has_kafkajs = shutil.which("node") and os.path.isdir(tools.env["NODE_PATH"] + "/kafkajs")
    CXX = {"a C++20 compiler": toolchain.CXX}
    CMAKE = {**CXX, "cmake": shutil.which("cmake")}
    PYTHON = {"python3-dev": toolchain.HAVE_PYTHON}
    RUST = {"cargo": toolchain.CARGO}
    tap.run("every example has a test", all_are_covered)
    tap.run("install", install)
    toolchain.case("CMake finds the package", cmake_builds, needs=CMAKE)
    toolchain.case("pkg-config finds the C++ binding", pkg_config_builds, needs=CXX)
    toolchain.case("cargo finds libbus", cargo_builds, needs=RUST)
    toolchain.case("hello in C", hello, "C", "cmake/hello-c", needs=CMAKE)
    toolchain.case("hello in C++, by CMake", hello, "C++", "cmake/hello-cpp", needs=CMAKE)
    toolchain.case("hello in C++, by pkg-config", hello, "C++", "./hello", needs=CXX)
    script = sys.executable, EXAMPLES / "hello/hello.py"
    toolchain.case("hello in Python", hello, "Python", *script, needs=PYTHON)
    toolchain.case("hello in Rust", hello, "Rust", "target/debug/hello", needs=RUST)
    toolchain.case("frames", frames, needs={**CMAKE, **PYTHON, "python3-numpy": numpy_python})
    toolchain.case("request and reply", request_reply, needs=RUST)
    toolchain.case("kafkajs", kafkajs, needs={**CMAKE, "kafkajs": has_kafkajs})
tap.done()
