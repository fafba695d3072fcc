# SPDX-License-Identifier: Apache-2.0
"""The examples in the help texts, the manual, the headers and docs/c.md work as written.

The examples from busctl's help run in bash against a private busd. A wrapper at the front of
PATH adds --socket, and the test's data directory replaces the default one. The C programs are
compiled and run unchanged."""

import json
import os
import re
import shutil
import signal
import subprocess

import harness
import pytest

BUSCTL = harness.BUILD / "tools/busctl/busctl"
COMMANDS = (
    "topic create",
    "topic list",
    "produce",
    "consume",
    "export",
    "replay",
    "topic describe",
    "log dump",
    "log verify",
    "apply",
    "config list",
    "config explain",
    "config set",
    "config unset",
    "status",
    "client list",
    "cluster status",
    "topic alter",
    "topic offsets",
    "group list",
    "group describe",
    "group reset",
    "group remove-member",
    "group delete-offsets",
    "group delete",
    "queue create",
    "queue list",
    "queue describe",
    "queue jobs",
    "queue cancel",
    "queue retry",
    "queue reset",
    "queue delete",
    "table create",
    "table alter",
    "table put",
    "table add",
    "table get",
    "table list",
    "table watch",
    "table delete",
    "topic delete-records",
    "topic delete",
)
LINES = "".join(f"line {i} of many\n" for i in range(1000))

bus = harness.Bus(settings=harness.SMALL_SEGMENTS)


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        create_example_topics()
        yield


@pytest.fixture(scope="module")
def env():
    """Creates wrappers for the programs that the examples call. Returns an environment that has
    them in PATH."""
    directory = bus.directory / "path"
    directory.mkdir()
    programs = {"busctl": f'exec "{BUSCTL}" --socket "{bus.socket}" "$@"', "journalctl": "seq 20"}
    for name, line in programs.items():
        (directory / name).write_text(f"#!/bin/sh\n{line}\n")
        (directory / name).chmod(0o755)
    return bus.environment(extra={"PATH": f"{directory}:{os.environ['PATH']}"})


def examples(command):
    text = bus.busctl(*command.split(), "--help").stdout.split("Examples:\n")[1]
    lines = [line.strip() for line in text.splitlines()]
    assert lines and all(f"busctl {command}" in line or "--socket" in line for line in lines), lines
    return lines


def localize(line):
    """Returns the example with its paths replaced by those of this test."""
    line = line.replace("/var/lib/shmbus", str(bus.data)).replace(
        "/run/shmbus/bus.sock", str(bus.socket)
    )
    line = re.sub(r"\w+\.mcap", rf"{bus.directory}/\g<0>", line)
    status = "/var/lib/dpkg/status"
    return line if os.path.exists(status) else line.replace(status, "/etc/passwd")


def run_until_interrupted(line, env):
    """Runs an example that waits for new records: it must print one, and exit on SIGINT."""
    consumer = bus.spawn(["bash", "-c", f"exec {line}"], "follower", env=env)

    def produce_and_read():
        bus.busctl("produce", "-k", ":", "users", stdin="someone:new\n")
        return consumer.lines()

    assert "someone: new" in harness.until(produce_and_read, "the consumer to print a record")[0]
    consumer.signal(signal.SIGINT)
    assert consumer.wait() == 0, consumer.tail()


def run_group_member(line, env):
    """Runs an example that consumes as a group member. It must commit its offsets on exit."""
    member = bus.spawn(["bash", "-c", f"exec {line}"], "member", env=env)
    member.wait_for_line("^line 0 of many$")
    member.signal(signal.SIGINT)
    assert member.wait() == 0, member.tail()
    assert "billing" in bus.busctl("group", "list").stdout


def run_watcher(line, env):
    """Runs an example that watches a table: it must print an entry, and exit on SIGINT."""
    watcher = bus.spawn(["bash", "-c", f"exec {line}"], "watcher", env=env)
    watcher.wait_for_line("^arm\tidle$")
    watcher.signal(signal.SIGINT)
    assert watcher.wait() == 0, watcher.tail()


@pytest.mark.step
@pytest.mark.parametrize("command", COMMANDS)
def test_help_examples(env, command):
    """busctl {command}."""
    for line in map(localize, examples(command)):
        if "| jq " in line and not shutil.which("jq"):
            continue
        if "consume -o end" in line:
            run_until_interrupted(line, env)
            continue
        if "table watch" in line:
            run_watcher(line, env)
            continue
        if "consume -G" in line:
            run_group_member(line, env)
            continue
        done = bus.run("bash", "-c", f"set -o pipefail; {line}", env=env)
        # A reset warns if it had to adjust an offset. Whether there are records from 14:00 depends
        # on the time of day.
        may_warn = command.endswith(" reset") or (
            "--from 14:00" in line and "nothing to replay" in done.stderr
        )
        assert done.returncode == 0 and (may_warn or not done.stderr), (line, done)
        quiet = command in ("produce", "table put", "table delete") or "@-1h:@-30m" in line
        if "produce --delay" in line:
            quiet = False  # it prints the id of the job
        assert bool(done.stdout) != quiet, (line, done)

    if command == "produce":
        fill_orders()
    if command == "queue describe":
        fill_jobs()


def create_example_topics():
    """Creates the topics and groups that the examples assume."""
    bus.busctl("topic", "create", "greetings", "users", "packages", "logs", "payments")
    bus.busctl("topic", "create", "old-orders", "older-orders")
    for group in ("reports", "old-billing"):
        bus.busctl("group", "reset", "--execute", group, "users", "--to", "end")
    bus.busctl("group", "reset", "--execute", "billing", "old-orders", "--to", "end")
    bus.busctl("consume", "-G", "tills", "-X", "group.instance.id=till-3", "-e", "users")


def fill_orders():
    """Produces enough records for the first segment to have an index."""
    for start in range(0, len(LINES), 5000):
        bus.busctl("produce", "-p", "0", "orders", stdin=LINES[start : start + 5000])
    index = bus.partition_dir("orders") / f"{0:020}.timeindex"
    harness.until(
        lambda: index.exists() and index.stat().st_size > 0, "an index of the topic orders"
    )


def fill_jobs():
    """Gives the queue `jobs` a job that has failed, and waiting ones."""
    bus.busctl("produce", "-p", "0", "jobs", stdin="first\n")
    bus.busctl("work", "-c", 1, "jobs", "--", "false", check=False)
    bus.busctl("produce", "-p", "0", "jobs", stdin=LINES)


def compile_program(text, name):
    source = bus.directory / f"{name}.c"
    source.write_text(text)
    command = os.environ.get("CC", "cc").split() + [
        "-Wall",
        "-Wextra",
        "-Werror",
        f"-I{harness.SOURCE / 'libbus'}",
    ]
    command += os.environ.get("MODE_CFLAGS", "").split()  # programs must use the library's flags
    command += [
        str(source),
        "-o",
        str(bus.directory / name),
        f"-L{harness.BUILD / '.libs'}",
        "-lbus",
    ]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def c_program(text, name, printed):
    compile_program(text, name)
    # An unprivileged user finds the socket in XDG_RUNTIME_DIR; root would try /run first.
    runtime = bus.directory / "run"
    (runtime / "shmbus").mkdir(parents=True)
    (runtime / "shmbus/bus.sock").symlink_to(bus.socket)
    extra = {"XDG_RUNTIME_DIR": str(runtime), "LD_LIBRARY_PATH": str(harness.BUILD / ".libs")}
    os.chmod(bus.directory, 0o755)
    done = bus.run(
        bus.directory / name, env=bus.environment(extra=extra), preexec=harness.drop_root
    )
    shutil.rmtree(runtime)
    assert done.returncode == 0 and done.stdout == printed and not done.stderr, done


@pytest.mark.step
def test_document():
    """The C example in docs/c.md."""
    text = (harness.SOURCE / "docs/c.md").read_text()
    bus.busctl("topic", "delete", "users")
    bus.busctl("topic", "create", "users")
    c_program(re.search(r"```c\n(.*?)```", text, re.S)[1], "document", "0 hello\n1 world\n")


@pytest.mark.step
def test_safe_consumer():
    """The consumer in docs/c.md loses and repeats nothing.

    The first run cannot print, and so must leave both records of the previous example."""
    text = (harness.SOURCE / "docs/c.md").read_text()
    compile_program(re.findall(r"```c\n(.*?)```", text, re.S)[1], "printer")
    extra = {"BUS_SOCKET": str(bus.socket), "LD_LIBRARY_PATH": str(harness.BUILD / ".libs")}
    program, env = bus.directory / "printer", bus.environment(extra=extra)

    done = bus.run("sh", "-c", f"{program} >/dev/full", env=env)
    assert done.returncode == 1 and "cannot print" in done.stderr, done

    printer = bus.spawn([program], "printer", env=env)
    printer.wait_for_line("world")
    printer.signal(signal.SIGTERM)
    assert printer.wait() == 0 and printer.lines() == ["hello", "world"], printer.tail()
    assert bus.busctl("consume", "-G", "printer", "-e", "users").stdout == ""


def test_publish_subscribe():
    """The publisher and the subscriber in docs/c.md."""
    text = (harness.SOURCE / "docs/c.md").read_text()
    compile_program(re.findall(r"```c\n(.*?)```", text, re.S)[2], "news")
    extra = {"BUS_SOCKET": str(bus.socket), "LD_LIBRARY_PATH": str(harness.BUILD / ".libs")}
    done = bus.run(bus.directory / "news", env=bus.environment(extra=extra))
    assert done.returncode == 0 and done.stdout == "hello\n" and not done.stderr, done


def test_manual():
    """The C example in libbus(3)."""
    text = (harness.SOURCE / "man/libbus.3.in").read_text()
    text = re.search(r"\.Sh EXAMPLES.*?\.Bd[^\n]*\n(.*?)\.Ed", text, re.S)[1]
    bus.busctl("topic", "delete", "greetings")
    bus.busctl("topic", "create", "greetings")
    text = re.sub(r"^\\&", "", text, flags=re.M).replace("\\e", "\\")
    c_program(text, "manual", "hello\n")


def header_programs(header):
    """Compiles each example in the first comment of a public header, as the body of main() and with
    no other header of libbus. Returns the paths of the programs."""
    comment = (harness.SOURCE / f"libbus/bus/{header}.h").read_text().split("*/")[0]
    programs = []
    for index, lines in enumerate(re.findall(r"(?m)(?:^ \*     .*\n)+", comment)):
        includes = f"#include <bus/{header}.h>\n#include <err.h>\n#include <stdio.h>\n"
        body = "setvbuf(stdout, NULL, _IOLBF, 0);\n" + re.sub(r"(?m)^ \*", "", lines)
        compile_program(f"{includes}int main(void) {{\n{body}}}\n", f"{header}{index}")
        programs.append(bus.directory / f"{header}{index}")
    return programs


def test_headers():
    """The examples at the top of the everyday headers."""
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as own:
        own.start()
        extra = {"BUS_SOCKET": str(own.socket), "LD_LIBRARY_PATH": str(harness.BUILD / ".libs")}
        env = own.environment(extra=extra)

        for header in "client", "admin", "producer":
            (program,) = header_programs(header)
            done = own.run(program, env=env)
            assert done.returncode == 0 and not done.stderr, done
        own.spawn(header_programs("consumer"), "consumer", env=env).wait_for_line("hello")

        own.busctl("queue", "create", "jobs")
        own.busctl("produce", "jobs", stdin="work\n")
        own.spawn(header_programs("queue"), "worker", env=env).wait_for_line("work")

        server, caller = header_programs("reqrep")
        own.spawn([server], "server", env=env)
        harness.until(lambda: own.run(caller, env=env).stdout == "hello\n", "a reply")


def recording_busd():
    """Creates a busd wrapper for the demo. It records its arguments and, on restart, the
    contents of the data directory."""
    seen = bus.directory / "seen"
    seen.mkdir()
    seen.chmod(0o777)
    script = bus.directory / "noting-busd"
    script.write_text(
        f"""#!/bin/sh
echo "$*" >>{seen}/calls
{bus.program("busctl")} --json log dump -r -c 1000 "$2"/topics/packages-* >{seen}/records
mkdir -p {seen}/data && cp "$2"/format {seen}/data
exec {bus.program("busd")} "$@"
"""
    )
    script.chmod(0o755)
    return script, seen


def test_demo():
    """The demo.

    Runs the demo that ./quickstart runs after the build, on a generated file."""
    path = bus.directory / "stanzas"
    path.write_text("".join(f"Package: p{i}\nVersion: {i}\n\n" for i in range(100)))
    # The demo must ignore the settings and the port of the user's own busd.
    (bus.directory / ".config/shmbus").mkdir(parents=True)
    (bus.directory / ".config/shmbus/busd.conf").write_text("a mistake\n")
    busd, seen = recording_busd()
    done = bus.run(bus.program("demo"), busd, path, preexec=harness.drop_root)
    assert done.returncode == 0 and not done.stderr, done
    assert done.stdout.endswith("Success: the output matches the input.\n"), done
    for word in ("100 stanzas", "SIGKILL", "meanwhile", "by time", "records/s", "p99.9"):
        assert word in done.stdout, (word, done)
    calls = (seen / "calls").read_text().splitlines()
    assert len(calls) == 2 and all(call.endswith(" --set listeners=") for call in calls), calls
    records = [json.loads(line) for line in (seen / "records").read_text().splitlines()]
    wrong = [r for r in records if not r["value"].startswith(f"Package: {r['key']}\n")]
    assert len(records) == 1000 and not wrong, wrong[:3]
    assert (seen / "data/format").exists() and harness.Bus(
        seen
    ).shm_directories() == [], "the demo leaked shared memory"


def test_any_file():
    """The demo accepts any file.

    Runs the demo on the machine's package list and on a file that has no stanzas."""
    odd = bus.directory / "odd"
    odd.write_bytes(b"\0" * 300_000 + b"a line\n" * 30_000 + b"\n\n\nand its end")
    for path in (odd, "/var/lib/dpkg/status"):
        done = bus.run(bus.program("demo"), bus.program("busd"), path, preexec=harness.drop_root)
        assert (
            done.returncode == 0 and "Success: the output matches the input." in done.stdout
        ), done


def test_shutdown():
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()
