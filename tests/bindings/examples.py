# SPDX-License-Identifier: Apache-2.0
"""Builds the examples as a user does, against an installed library, and runs them. Those in C and
C++ have ThreadSanitizer, although the library does not."""

import concurrent.futures
import os
import re
import shutil
import signal
import sys

import harness
import how_to
import pytest
import toolchain

EXAMPLES = harness.SOURCE / "examples"
# Only these parts, because a complete installation relinks programs that other tests are running.
INSTALL = ["busincludeHEADERS", "libLTLIBRARIES", "pkgconfigDATA", "cxxincludeHEADERS", "cmakeDATA"]
# With SHMBUS_ROUNDS, busd has the default lock too, so that the long job takes over half a minute.
LOCK_S = 30 if "SHMBUS_ROUNDS" in os.environ else 6
greetings = []

NEEDS_CMAKE = [toolchain.NEEDS_CXX, pytest.mark.needs("cmake")]

pytestmark = toolchain.UNSANITIZED


@pytest.fixture(scope="module")
def tools():
    with toolchain.started(listeners="127.0.0.1:0") as started:
        yield started


def test_all_are_covered():
    """Every example has a test."""
    tested = {"frames", "hello", "kafkajs", "node_calls", "request_reply", "workers"}
    tested |= {"exactly_once", "presence"}  # by bindings/python/tests
    tested |= {"dashboard"}  # by dashboard.py
    tested |= {"shop"}  # by shop.py
    tested |= {"any_language"}  # by tests/system/group/line_workers.py
    tested |= {"camera"}  # by tests/system/guides/tutorials.py
    tested |= {"production"}  # by tests/packages/production.sh
    present = {path.name for path in EXAMPLES.iterdir() if path.is_dir()} - {"build", "target"}
    assert present == tested, present ^ tested


def installed(tools, name):
    (path,) = (tools.directory / "root").rglob(name)
    return path


@pytest.mark.step
def test_install(tools):
    """The library and its headers are installed."""
    targets = [f"install-{part}" for part in INSTALL]
    tools.run("make", "-C", harness.BUILD, *targets, f"DESTDIR={tools.directory}/root")
    tools.env["LD_LIBRARY_PATH"] = str(installed(tools, "libbus.so").parent)
    tools.env["PKG_CONFIG_PATH"] = str(installed(tools, "libbus.pc").parent)
    tools.env["PKG_CONFIG_SYSROOT_DIR"] = str(tools.directory / "root")


@pytest.mark.step
@toolchain.NEEDS_CXX
@pytest.mark.needs("cmake")
def test_cmake_builds(tools):
    """CMake finds the package."""
    package = f"-Dshmbus_DIR={installed(tools, 'shmbus-config.cmake').parent}"
    warnings = " ".join(toolchain.WARNINGS)
    flags = f"{warnings} -fsanitize=thread"
    tools.env["TSAN_OPTIONS"] = "halt_on_error=1"
    tools.run("cmake", "-S", EXAMPLES, "-B", "cmake", package, CFLAGS=flags, CXXFLAGS=flags)
    tools.run("cmake", "--build", "cmake")
    other = tools.directory / "other"
    other.mkdir()
    (other / "CMakeLists.txt").write_text("project(x NONE)\nfind_package(shmbus 0.0 REQUIRED)\n")
    done = tools.attempt("cmake", "-S", other, "-B", other / "build", package)
    assert done.returncode != 0 and b"compatible" in done.stderr, done


@pytest.mark.step
@toolchain.NEEDS_CXX
def test_pkg_config_builds(tools):
    """pkg-config finds the C++ binding."""
    flags = tools.run("pkg-config", "--cflags", "--libs", "shmbus").split()
    tools.run(*toolchain.CXX, "-std=c++20", EXAMPLES / "hello/hello.cpp", "-o", "hello", *flags)


@pytest.mark.step
@toolchain.NEEDS_CARGO
def test_cargo_builds(tools):
    """cargo finds libbus."""
    tools.run(*tools.cargo("build", "examples"), RUSTFLAGS="-Dwarnings")


def hello(tools, language, *command):
    greetings.append(f"hello from {language}")
    assert tools.run(*command).splitlines() == greetings


@pytest.mark.step
@toolchain.NEEDS_CXX
@pytest.mark.needs("cmake")
def test_hello_in_c(tools):
    """Hello in C."""
    hello(tools, "C", "cmake/hello-c")


@pytest.mark.step
@toolchain.NEEDS_CXX
@pytest.mark.needs("cmake")
def test_hello_in_cxx_by_cmake(tools):
    """Hello in C++, by CMake."""
    hello(tools, "C++", "cmake/hello-cpp")


@pytest.mark.step
@toolchain.NEEDS_CXX
def test_hello_in_cxx_by_pkg_config(tools):
    """Hello in C++, by pkg-config."""
    hello(tools, "C++", "./hello")


@pytest.mark.step
@toolchain.NEEDS_PYTHON
def test_hello_in_python(tools):
    """Hello in Python."""
    hello(tools, "Python", sys.executable, EXAMPLES / "hello/hello.py")


@pytest.mark.step
@toolchain.NEEDS_CARGO
def test_hello_in_rust(tools):
    """Hello in Rust."""
    hello(tools, "Rust", "target/debug/hello")


@pytest.mark.step
@toolchain.NEEDS_CXX
@pytest.mark.needs("cmake")
@toolchain.NEEDS_PYTHON
def test_frames(tools):
    """A viewer in Python reads the frames of a camera."""
    numpy_python = tools.python_with("numpy")
    if not numpy_python:
        pytest.skip(harness.not_installed("python3-numpy"))

    tools.run("cmake/camera", 3)
    lines = tools.run(numpy_python, EXAMPLES / "frames/viewer.py", 3).splitlines()
    assert lines[2] == "frame 2: 640x480, mean 2, 307200 pixels changed", lines


@pytest.mark.step
@toolchain.NEEDS_CARGO
def test_request_reply(tools):
    """Request and reply."""
    assert b"NO_RESPONDERS" in tools.attempt("target/debug/client", "early").stderr
    server = tools.spawn(tools.directory / "target/debug/server")
    server.until(lambda _: tools.attempt("target/debug/client", "ready").returncode == 0, "a reply")
    assert tools.run("target/debug/client", "ping", "pong") == "PING\nPONG\n"
    assert tools.run("target/debug/client", "again") == "AGAIN\n"
    server.signal(signal.SIGTERM)
    assert server.wait() == 0, server.tail()


def queue(tools, *command):
    settings = {} if LOCK_S == 30 else {"group.share.record.lock.duration.ms": LOCK_S * 1000}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        env, results = {**tools.env, "BUS_SOCKET": str(bus.socket)}, bus.directory / "results"

        def submit(*jobs):
            tools.run(sys.executable, EXAMPLES / "workers/submit.py", *jobs, BUS_SOCKET=bus.socket)

        def until(predicate, what):
            harness.until(predicate, what, detail=lambda: [each.tail() for each in workers])

        def runs(name):
            return sum(each.lines().count(f"running {name}") for each in workers)

        def counts():
            (row,) = bus.json("queue", "describe", "jobs")
            return row["waiting"] + row["running"] + row["delayed"], row["dead"]

        submit("a=0", "poison=soon", "b=0")
        workers = [bus.spawn(["env", "-C", bus.directory, *command], w, env=env) for w in "xy"]
        until(lambda: min(runs("a"), runs("b")) >= 2, "retries during the outage")
        results.mkdir()
        until(lambda: counts() == (0, 1), "the end of the first jobs")
        submit(f"long={LOCK_S + 2}")
        until(lambda: runs("long"), "the long job")
        bus.kill()
        bus.start()
        submit("c=0")
        until(lambda: len(os.listdir(results)) == 4 and counts() == (0, 1), "all results")
        assert runs("long") == runs("c") == 1 and all(each.alive() for each in workers)
        assert bus.busctl("consume", "-e", "-f", "%k=%s", "jobs.dead").stdout == "poison=soon"
        bus.wait_problem("dead_letters")

        # A deployment lets the running job finish.
        submit("last=1")
        until(lambda: runs("last"), "the last job")
        for each in workers:
            each.signal(signal.SIGTERM)
        assert [each.wait() for each in workers] == [0, 0], [each.tail() for each in workers]
        assert runs("last") == 1 and (results / "last").exists() and counts() == (0, 1)


@pytest.fixture(scope="module")
def workers(tools):
    """Runs the cases of test_worker(). They mostly wait, so they run at the same time."""
    commands = {
        "C": [tools.directory / "cmake/worker-c"],
        "C++": [tools.directory / "cmake/worker-cpp"],
        "Python": [sys.executable, EXAMPLES / "workers/worker.py"],
        "Rust": [tools.directory / "target/debug/worker"],
    }
    with concurrent.futures.ThreadPoolExecutor(len(commands)) as pool:
        return {
            language: pool.submit(queue, tools, *command)
            for language, command in commands.items()
            if os.path.exists(command[0])
        }


@pytest.mark.step
@toolchain.NEEDS_PYTHON
@pytest.mark.parametrize(
    "language",
    [
        pytest.param("C", marks=NEEDS_CMAKE),
        pytest.param("C++", marks=NEEDS_CMAKE),
        "Python",
        pytest.param("Rust", marks=toolchain.NEEDS_CARGO),
    ],
)
def test_worker(workers, language):
    """A worker in {language} survives an outage, a bad and a long job, and a restart."""
    workers[language].result()


@pytest.mark.step
@toolchain.NEEDS_CXX
@pytest.mark.needs("cmake")
def test_kafkajs(tools):
    """The example of a consumer reads what kafkajs has produced."""
    if not shutil.which("node") or not os.path.isdir(tools.env["NODE_PATH"] + "/kafkajs"):
        pytest.skip(harness.not_installed("kafkajs"))

    consumer = tools.spawn(tools.directory / "cmake/orders")
    consumer.until(lambda _: "orders" in tools.bus.busctl("topic", "list").stdout, "the topic")
    tools.run("node", EXAMPLES / "kafkajs/producer.js", "%s:%d" % tools.bus.kafka()[0])
    consumer.wait_for_line("order-2")
    consumer.signal(signal.SIGINT)
    assert consumer.wait() == 0, consumer.tail()
    items = enumerate(("tea", "cake", "jam"))
    assert consumer.lines() == [f'order-{index} {{"item":"{item}"}}' for index, item in items]


def run_node(tools, code):
    """Runs JavaScript that uses @platformatic/kafka, and returns its lines of output."""
    if not shutil.which("node") or not os.path.isdir(tools.env["NODE_PATH"] + "/@platformatic"):
        pytest.skip(harness.not_installed("@platformatic/kafka"))
    address = "%s:%d" % tools.bus.kafka()[0]
    code = code.replace("127.0.0.1:9092", address)
    return tools.run("node", "-e", code, BUS_KAFKA_ADDRESS=address).splitlines()


def guide_code(word):
    """Returns the JavaScript in the guide to Kafka clients that contains a word."""
    blocks = re.findall(r"(?s)```js\n(.*?)```", how_to.read("kafka-clients"))
    (block,) = [each for each in blocks if word in each]
    return block


def test_node_calls(tools):
    """Node.js calls a service in one line, gets each reply or error, and leaves no group."""
    groups = {group["group"] for group in tools.bus.json("group", "list")}
    server = tools.spawn(
        *(tools.bus.program("busctl"), "reply", "--lines", "--concurrency", "16", "shout"),
        *("--", "node", EXAMPLES / "any_language/server.js"),
    )
    for topic in "silent", "silent.replies":
        tools.bus.busctl("topic", "create", topic)
    server.until(lambda _: "serving" in server.err(), "the server")

    module = EXAMPLES / "node_calls/requester.js"
    first, rest = guide_code("call(").replace("./requester.js", str(module)).split("\n", 1)
    code = """
        const { Requester } = require('%s');
        const show = (error) => console.log(error.message);
        await using shout = new Requester('shout');
        const words = Array.from({ length: 50 }, (_, n) => `w${n}`);
        console.log((await Promise.all(words.map((word) => shout.request(word)))).join());
        await shout.request('').catch(show);
        console.log(String(await shout.request(Buffer.from('again'))));
        await call('silent', 'x', { timeout: 100 }).catch(show);
        await call('missing', 'x', { retries: 0 }).catch(show);
    """
    lines = run_node(tools, f"{first}\n(async () => {{ {rest} {code % module} }})();")
    assert lines[:2] == ["HELLO", ",".join(f"W{n}" for n in range(50))], lines
    assert lines[2:4] == ["shout: Error: nothing to shout", "AGAIN"], lines
    assert lines[4].startswith("silent: no reply") and lines[5].startswith("missing: "), lines
    assert {group["group"] for group in tools.bus.json("group", "list")} <= groups | {"shout"}
    assert "missing" not in tools.bus.busctl("topic", "list").stdout


def test_platformatic_keys(tools):
    """The guide's producer for @platformatic/kafka partitions like libbus, and loses no record."""
    tools.bus.busctl("topic", "create", "keys", "-p", 5)
    tools.bus.busctl("produce", "-k", ":", "keys", stdin="".join(f"{n}:c\n" for n in range(150)))
    code = """
        const record = (n) => ({ topic: 'keys', key: Buffer.from(`${n}`), value: Buffer.of(106) });
        const send = (...keys) => producer.send({ messages: keys.map(record), idempotent: true });
        send(...Array(150).keys())
          .then(() => Promise.all([send(0), send(0), send(0)]))
          .finally(() => producer.close());
    """
    run_node(tools, guide_code("compatibilityPartitioner") + code)

    records = tools.bus.json("consume", "-e", "keys")
    assert len(records) == 303
    assert len({(record["key"], record["partition"]) for record in records}) == 150
