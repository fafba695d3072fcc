#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures shmbus beside ZeroMQ, Redis, NATS, D-Bus, RQ and iceoryx. `./quickstart bench` provides
those.

A full run writes its results to docs/performance.json, and replaces the plots and the tables of
docs/performance.md and README.md. Any other run writes the same files to BUILD/bench, unless it has
--update. If a system fails, the others are still measured, its cells say "failed", and the exit
status is 1.
"""

import argparse
import contextlib
import datetime
import grp
import json
import math
import os
import pathlib
import re
import socket
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
TOP = HERE.parents[2]
sys.path.insert(0, str(TOP / "tests/lib"))

import commands
import device
import report
import waiting
from cases import CASES, FLUSHED, MAIN_CASES, MEMORY, SCHEDULED, SUBJECTS, WITH_SERVER_CPU, WRITTEN
from cases import DEFINED, NO_DIRECT, TRUSTED
from processes import Failure, failure_of, output, process_of

ROUNDS, SECONDS, SMOKE_SECONDS = 3, 1, 0.1
HOSTS = 3  # the brokers of a cluster, which all run on this machine
NOBODY = 65534  # as root, the clients without direct access run as this user
RECEIVER, SENDER = 62000, 62001  # the users of the two sides in production; more callers follow

# The first use of a page is slow, so frames must fill their topic during the warm-up. A publisher
# that waits needs no large topic, and has the default size.
TOPIC_SIZES = {"64k": "16m", "lossless": "4m"}
LARGE_BYTES, LARGE_RATE = 1 << 20, 50  # such messages need a higher limit, and are sent less often


class Unsupported(Exception):
    """One system cannot give the guarantee that a case compares."""


# ---- the servers, each of which yields the address for a client ----

# The servers that are running, whose cost counts for the device and for WITH_SERVER_CPU.
server_pids = set()


@contextlib.contextmanager
def server_process(command, log):
    with process_of(command, stdout=log, stderr=log) as process:
        server_pids.add(process.pid)
        try:
            yield process
        finally:
            server_pids.remove(process.pid)


@contextlib.contextmanager
def server(address, *command):
    """Runs a server during the block, which begins when the server accepts connections."""
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    with tempfile.TemporaryFile("a+", errors="replace") as log:
        with server_process(command, log) as process:

            def accepts():
                if process.poll() is not None:
                    raise failure_of(process, f"has exited with status {process.returncode}", log)
                with socket.socket(family) as probe:
                    return probe.connect_ex(address) == 0

            try:
                waiting.wait_until(accepts)
            except TimeoutError:
                raise failure_of(process, "accepts no connections", log) from None
            yield


def free_addresses(count):
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [probe.getsockname() for probe in probes]


def delete_memory_topics(busctl):
    """Memory topics are outside the data directory, and would outlast the server."""
    with contextlib.suppress(Failure):
        for line in output(*busctl, "--json", "topic", "list").splitlines():
            with contextlib.suppress(Failure):
                output(*busctl, "topic", "delete", json.loads(line)["topic"], "--yes")


def definition_of(case, column):
    """Returns the section of the topic or service that the clients of a case use, or "" if they
    declare their own queue, service or table."""
    is_defined, is_large = column.rights == DEFINED, case.value_bytes > LARGE_BYTES

    if case.subject == "calls":
        users = range(SENDER, SENDER + (case.number if case.has_many_users else 1))
        callers = ", ".join(f"user:{user}" for user in users)
        roles = f"servers = user:{RECEIVER}\ncallers = {callers}\n"
        return f"[service bench]\n{roles}" if is_defined else ""
    limit = "max.message.bytes = 8m\n" if is_large else ""
    if case.workload == "put":
        return f"[table bench]\n{limit}"
    if case.subject in ("jobs", "tables") or case.workload == "spin":
        return ""

    section = f"[topic bench]\n{limit}"
    if case.subject == "pubsub" and not is_large:
        section += "memory.bytes = 4m\n"  # as a Publisher creates it
    elif column.storage == MEMORY:
        section += f"memory.bytes = {TOPIC_SIZES.get(case.workload, '64m')}\n"
    if is_defined:
        section += f"writers = user:{SENDER}\nreaders = user:{RECEIVER}\n"
    return section


def tls_settings(directory):
    """Returns the options of busd for a new, self-signed certificate."""
    pem = f"{directory}/server.pem"
    key = "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", pem
    output("openssl", "req", "-x509", *key, "-subj", "/CN=localhost", "-out", pem)
    return ["--set", f"ssl.certificate.location={pem}"]


@contextlib.contextmanager
def running_busd(case, column, data, path):
    if column.rights == DEFINED and os.geteuid() != 0:
        raise Unsupported("needs root")

    busctl = ["busctl", "--socket", path]
    listener = "%s:%d" % free_addresses(1)[0] if case.subject in ("commands", "kafka") else ""
    busd = ["busd", "--data", data, "--socket", path]
    if column.system == "kafka-tls":
        busd += ["--set", f"listeners=SSL://{listener}", *tls_settings(os.path.dirname(path))]
    else:
        busd += ["--set", f"listeners={listener}"]
    if column.storage == WRITTEN:
        busd += ["--set", "log.flush.on.ack=false"]
    if column.rights == NO_DIRECT:
        busd += ["--set", "topic.access.direct="]
    if column.rights != TRUSTED:
        busd += ["--set", "socket.mode=0666"]
        os.chmod(os.path.dirname(path), 0o755)

    def apply(definitions):
        file = pathlib.Path(f"{path}.conf")
        file.write_text(definitions)
        output(*busctl, "apply", file)

    with server(path, *busd), contextlib.ExitStack() as stack:
        if column.storage == MEMORY:
            stack.callback(delete_memory_topics, busctl)

        if case.workload == "device":
            apply(device.definitions(column))
            device.fill_topics(path, column)
        elif definition := definition_of(case, column):
            apply(definition)
        elif column.rights == NO_DIRECT:
            # An ordinary user may not create topics. These are the ones that a server would create.
            output(*busctl, "topic", "create", "bench.replies", "bench", "--memory", "4m")
        yield {"commands": f"{path},{listener}", "kafka": listener}.get(case.subject, path)


@contextlib.contextmanager
def running_redis(case, column, data, path):
    # Snapshots and rewrites of the file would fork the server in the middle of a run.
    redis = ["redis-server", "--port", 0, "--unixsocket", path, "--dir", data, "--save", ""]
    redis += ["--auto-aof-rewrite-percentage", 0]
    redis += ["--appendonly", "no" if column.storage == MEMORY else "yes"]
    redis += ["--appendfsync", "always" if column.storage == FLUSHED else "everysec"]

    with server(path, *redis):
        yield path


def jetstream_settings(column, data):
    settings = f'store_dir: "{data}"'
    if column.storage == FLUSHED:
        version = version_of("nats-server", "--version")
        if [int(part) for part in version.split(".")] < [2, 10]:
            raise Unsupported("needs 2.10")
        settings += ", sync_interval: always"
    return "jetstream { %s }\n" % settings


@contextlib.contextmanager
def running_nats(case, column, data, path):
    [address] = free_addresses(1)
    config = pathlib.Path(data, "nats.conf")
    config.write_text('listen: "%s:%d"\n' % address + jetstream_settings(column, data))

    with server(address, "nats-server", "--config", config):
        yield "nats://%s:%d" % address


def remove_iceoryx_files():
    """The daemon does not clean up if its clients have just been killed, not even after SIGTERM."""
    tmp, shm = pathlib.Path("/tmp"), pathlib.Path("/dev/shm")
    paths = [shm / "iceoryx_mgmt", shm / grp.getgrgid(os.getegid()).gr_name]
    paths += [tmp / "roudi", tmp / "roudi.lock", tmp / "iox-unique-roudi.lock"]
    for path in *paths, *tmp.glob("shmbus-iceoryx-*"):  # those of the clients
        path.unlink(missing_ok=True)


@contextlib.contextmanager
def running_iceoryx(case, column, data, path):
    """The clients wait for the daemon themselves. A machine can have only one such daemon."""
    sizes = ((64 << 10, 32), (4 << 20, 32)) if case.subject == "frames" else device.ICEORYX_POOLS
    pools = "".join("[[segment.mempool]]\nsize = %d\ncount = %d\n" % pool for pool in sizes)
    config = pathlib.Path(data, "iceoryx.toml")
    config.write_text(f"[general]\nversion = 1\n[[segment]]\n{pools}")
    command = ["iox-roudi", "--config-file", config]

    with tempfile.TemporaryFile("a+", errors="replace") as log:
        with server_process(command, log) as process:
            try:
                yield path
            finally:
                if process.poll() is not None:
                    raise failure_of(process, f"has exited with status {process.returncode}", log)
                remove_iceoryx_files()


def addresses_of(case, addresses, leader):
    """Returns the brokers of the two sides for client.c. A case counts hosts from the leader."""
    hosts = case.receiver_host, case.sender_host
    return ",".join(addresses[(leader + host) % HOSTS] for host in hosts)


def create_topic(case, busctl):
    """Creates the topic of a case in a cluster, and returns the host of its leader."""
    if case.workload == "call":
        return 0  # the server creates its service

    as_publisher = ["--memory", "4m", "-r", 1] if case.workload in ("delay", "flood") else []
    output(*busctl, "topic", "create", "bench", *as_publisher)
    topic = json.loads(output(*busctl, "--json", "topic", "describe", "bench"))
    return topic["partitions"][0]["leader"] - 1


@contextlib.contextmanager
def running_busd_cluster(case, column, data, path):
    paths, token = [f"{path}-{host}" for host in range(HOSTS)], pathlib.Path(data, "token")
    busctl = ["busctl", "--socket", paths[0]]

    def has_all_voters():
        try:
            status = json.loads(output(*busctl, "--json", "cluster", "status"))
        except Failure:
            return False  # the command exits with 1 until each broker is healthy
        return sum(broker["voter"] for broker in status["brokers"]) == HOSTS

    with contextlib.ExitStack() as stack:
        for host, address in enumerate(free_addresses(HOSTS)):
            busd = ["busd", "--data", f"{data}/{host}", "--socket", paths[host]]
            busd += ["--set", "listeners=", "--set", "cluster.listener=%s:%d" % address]
            if host > 0:
                token.touch(0o600)
                token.write_text(output(*busctl, "cluster", "invite"))
                busd += ["--join", token]
            stack.enter_context(server(paths[host], *busd))

        try:
            waiting.wait_until(has_all_voters)
        except TimeoutError:
            raise Failure("the brokers have not formed a cluster") from None

        stack.callback(delete_memory_topics, busctl)
        yield addresses_of(case, paths, create_topic(case, busctl))


def create_stream(case, address):
    """Creates the replicated stream of a case, and returns the host of its leader. Debian 12 has no
    Python client for NATS, so this sends the request of JetStream's API itself."""
    retention = "workqueue" if case.workload == "work" else "limits"
    body = json.dumps({"name": "bench", "num_replicas": HOSTS, "retention": retention})
    request = 'CONNECT {"verbose": false}\r\nSUB reply 1\r\n'
    request += f"PUB $JS.API.STREAM.CREATE.bench reply {len(body)}\r\n{body}\r\n"

    # Until the servers have elected their leaders, the request gets an error or no response.
    def name_of_leader():
        with contextlib.suppress(TimeoutError, KeyError):
            with socket.create_connection(address, 0.2) as nats, nats.makefile("rb") as lines:
                nats.sendall(request.encode())
                for line in lines:
                    if line.startswith(b"MSG"):
                        return json.loads(next(lines))["cluster"]["leader"]
        return None

    try:
        return int(waiting.wait_until(name_of_leader).removeprefix("host"))
    except TimeoutError:
        raise Failure("the NATS servers have not created the stream") from None


@contextlib.contextmanager
def running_nats_cluster(case, column, data, path):
    addresses = free_addresses(2 * HOSTS)
    urls = ["nats://%s:%d" % address for address in addresses]
    routes = urls[HOSTS:]

    with contextlib.ExitStack() as stack:
        for host, (address, route) in enumerate(zip(addresses, routes)):
            nats = ["nats-server", "--addr", address[0], "--port", address[1]]
            nats += ["--cluster_name", "bench", "--cluster", route, "--routes", ",".join(routes)]
            if column.storage != MEMORY:
                config = pathlib.Path(data, f"{host}.conf")
                config.write_text(jetstream_settings(column, f"{data}/{host}"))
                nats += ["--config", config, "--server_name", f"host{host}"]
            stack.enter_context(server(address, *nats))

        leader = 0 if column.storage == MEMORY else create_stream(case, addresses[0])
        yield addresses_of(case, urls, leader)


CLUSTERS = {
    "nats": running_nats_cluster,
    "shmbus": running_busd_cluster,
    "shmbus-unreplicated": running_busd_cluster,
}
SERVERS = {
    "dbus": lambda case, column, data, path: contextlib.nullcontext(path),  # see dbus.c
    "file": lambda case, column, data, path: contextlib.nullcontext(f"{data}/file"),
    "iceoryx": running_iceoryx,
    "kafka": running_busd,
    "kafka-tls": running_busd,
    "kafka-zstd": running_busd,
    "kcat": running_busd,
    "lines": running_busd,
    "nats": running_nats,
    "node": running_busd,
    "redis": running_redis,
    "rq": running_redis,
    "rq-simple": running_redis,
    "shmbus": running_busd,
    "zeromq": lambda case, column, data, path: contextlib.nullcontext(path),
}


# ---- measuring ----


def users_of(column):
    """Returns the prefix of a command, with the users to which a client changes."""
    if column.rights == TRUSTED or os.geteuid() != 0:
        return []
    sender, receiver = (SENDER, RECEIVER) if column.rights == DEFINED else (NOBODY, NOBODY)
    return ["env", f"BENCH_UID={sender}", f"BENCH_RECEIVER_UID={receiver}"]


def run_client(build, case, column, address, seconds):
    if case.workload == "spin":
        limits = ["--runs", 1, "--seconds", math.ceil(seconds)]
        text = output("busctl", "--socket", address, "--json", "bench", "latency", *limits)
        return {name: json.loads(text)[f"{name}_ns"] / 1000 for name in ("p50", "p99")}

    if case.workload == "device":

        def command_of(node):
            user = (
                ["env", f"BENCH_UID={node.uid}"] if column.rights == DEFINED else users_of(column)
            )
            return [*user, build / "tests/bench/compare/device", column.system, address]

        return device.run(command_of, server_pids, 4 * seconds)

    if case.subject == "commands":
        return commands.run(case, column, address, build, seconds)

    # A p99 at a low rate needs more samples, and each run should see several periodic flushes.
    if case.workload in SCHEDULED:
        seconds *= 2

    client, number = [build / "tests/bench/compare/client"], case.number
    if case.subject == "pubsub":
        client = [sys.executable, "-B", HERE / "pubsub.py"]
        number = min(number, LARGE_RATE) if case.value_bytes > LARGE_BYTES else number
    elif case.language != "C":
        client = [sys.executable, "-B", HERE / "client.py"]

    environment = [*users_of(column), "env", f"BENCH_BYTES={case.value_bytes}"]
    if case.has_many_users:
        environment.append("BENCH_USERS=1")
    if case.subject in WITH_SERVER_CPU:
        environment.append(f"BENCH_SERVER_PIDS={' '.join(map(str, server_pids))}")

    arguments = column.system, address, case.workload, number, seconds
    return json.loads(output(*environment, *client, *arguments))


def run_once(build, case, column, seconds):
    """Measures a system with a new server, so that no run inherits the data of another."""
    servers = CLUSTERS if case.subject == "cluster" else SERVERS

    # The data must be on a real disk, which /tmp may not be, but a socket needs a short path.
    with tempfile.TemporaryDirectory(dir=build) as data, tempfile.TemporaryDirectory() as sockets:
        with servers[column.system](case, column, data, f"{sockets}/socket") as address:
            result = run_client(build, case, column, address, seconds)

    # Otherwise the first flush of the next system would wait for the deletion of these files.
    output("sync", "--file-system", build)
    return result


def measure_cell(cell, build, case, column, seconds):
    """Adds a run to `cell`, or replaces its runs by the reason why there are none."""
    try:
        cell["runs"].append(run_once(build, case, column, seconds))
        shown = report.describe_run(case, cell["runs"][-1])
    except Unsupported as reason:
        del cell["runs"]
        shown = cell["unsupported"] = str(reason)
    except (Failure, ValueError, KeyError) as error:  # the last two: unexpected output
        del cell["runs"]
        cell["error"] = str(error) if isinstance(error, Failure) else repr(error)
        shown = f"FAILED: {cell['error']}"

    print(f"{case.name}; {column.name}: {shown}", file=sys.stderr)


def measure(build, cases, rounds, seconds):
    """Returns {case: {column: cell}}. A cell has "runs", "unsupported" or "error"."""
    results = {case.name: {column.name: {"runs": []} for column in case.columns} for case in cases}

    # The systems take turns, so that a slow minute of the machine affects them all.
    for index in range(rounds):
        print(f"-- round {index + 1} of {rounds}", file=sys.stderr)
        for case in cases:
            for column in case.columns:
                cell = results[case.name][column.name]
                if "runs" in cell:
                    measure_cell(cell, build, case, column, seconds)

    return results


# ---- the conditions ----


def version_of(*command):
    """Returns the first number that is not a year, since kcat prints its copyright first."""
    return re.search(r"(?<!\d)\d{1,3}(\.\d+){0,2}(?!\d)", output(*command))[0]


def or_unknown(function, *arguments):
    try:
        return function(*arguments)
    except Failure:
        return "unknown"


def versions():
    def python(module, expression):
        return sys.executable, "-c", f"import {module}; print({module}.{expression})"

    commands = {
        "ZeroMQ": ("pkg-config", "--modversion", "libzmq"),
        "Redis": ("redis-server", "--version"),
        "NATS": ("nats-server", "--version"),
        "dbus-broker": ("dbus-broker", "--version"),
        "iceoryx": ("iox-roudi", "--version"),
        "kcat": ("kcat", "-V"),
        "RQ": python("rq", "VERSION"),
        "Python": (sys.executable, "--version"),
        "Node.js": ("node", "--version"),
        "hiredis": ("pkg-config", "--modversion", "hiredis"),
        "libnats": ("pkg-config", "--modversion", "libnats"),
        "librdkafka": ("pkg-config", "--modversion", "rdkafka"),
        "pyzmq": python("zmq", "__version__"),
        "redis-py": python("redis", "__version__"),
    }
    return {name: or_unknown(version_of, *command) for name, command in commands.items()}


def commit():
    """Returns the commit. An edit of a document, as by an earlier run, does not count as one."""
    git = ("git", "-C", TOP)
    changes = output(*git, "status", "--porcelain", "-uno", "--", ":!docs", ":!*.md")
    return output(*git, "rev-parse", "--short=8", "HEAD") + ("-modified" if changes else "")


def conditions(build):
    def setting(path, pattern, default):
        match = re.search(pattern, pathlib.Path(path).read_text(), re.MULTILINE)
        return match[1] if match else default

    compiler = setting(build / "Makefile", r"^CC = \$\(CC_LAUNCHER\) (.*)", "cc").split()
    return {
        "date": datetime.date.today().isoformat(),
        "commit": or_unknown(commit),
        "is_root": os.geteuid() == 0,
        "processor": setting("/proc/cpuinfo", r"^model name\s*: (.*)", os.uname().machine),
        "cpus": len(os.sched_getaffinity(0)),
        "memory_mib": int(setting("/proc/meminfo", r"^MemTotal:\s*(\d+)", 0)) // 1024,
        "system": setting("/etc/os-release", r'^PRETTY_NAME="(.*)"', "Linux"),
        "kernel": re.match(r"[\d.]*\d", os.uname().release)[0],
        "file_system": output("df", "--output=fstype", build).split()[-1],
        "compiler": output(*compiler, "--version").splitlines()[0],
        "cflags": setting(build / "Makefile", r"^CFLAGS = (.*)", ""),
        "versions": versions(),
    }


def select_cases(only):
    names = [*only, *(MAIN_CASES if "main" in only else ())]
    return [case for case in CASES if case.subject in only or case.name in names]


def updated(data):
    """Returns the published results, with the cases of `data` replaced. The systems of one case
    thus still come from one run."""
    published = json.loads((TOP / "docs/performance.json").read_text())
    results = data.pop("results")
    published["results"].update(results)

    earlier = published.get("updates", [])
    for update in earlier:
        update["cases"] = [name for name in update["cases"] if name not in results]
    published["updates"] = [update for update in earlier if update["cases"]]
    published["updates"].append({**data, "cases": list(results)})
    return published


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", type=pathlib.Path, help="the build directory")
    parser.add_argument("--smoke", action="store_true", help="only check that each case runs")
    choices = [*SUBJECTS, "main", *(case.name for case in CASES)]
    parser.add_argument(
        "--only",
        nargs="+",
        choices=choices,
        metavar="SUBJECT",
        help=f"what to measure: {', '.join(SUBJECTS)}, main, or a case of performance.json",
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="the runs for each figure")
    parser.add_argument("--update", action="store_true", help="publish the cases of --only")
    arguments = parser.parse_args()
    if arguments.update and (arguments.smoke or not arguments.only):
        parser.error("--update needs --only, and cannot publish the figures of --smoke")
    build = arguments.build.resolve()

    os.environ["PATH"] = f"{build}/busd:{build}/tools/busctl:{os.environ['PATH']}"
    os.environ["PYTHONPATH"] = str(build / "bindings/python")
    data = conditions(build)
    if not arguments.smoke and not re.search(r"-O[23]", data["cflags"]):
        sys.exit(f"{build} is not optimized (CFLAGS: {data['cflags']}); remove it, and build again")

    rounds, seconds = (1, SMOKE_SECONDS) if arguments.smoke else (arguments.rounds, SECONDS)
    results = measure(build, select_cases(arguments.only or SUBJECTS), rounds, seconds)
    data.update(rounds=rounds, seconds=seconds, results=results)
    if arguments.update:
        data = updated(data)

    is_published = arguments.update or not (arguments.smoke or arguments.only)
    directory = TOP / "docs" if is_published else build / "bench"
    directory.mkdir(exist_ok=True)
    (directory / "performance.json").write_text(json.dumps(data, indent=1) + "\n")
    report.write(directory)
    print(f"The results are in {directory / 'performance.md'}.")

    errors = [
        f"{case}; {column}: {cell['error']}"
        for case, cells in results.items()
        for column, cell in cells.items()
        if "error" in cell
    ]
    if errors:
        sys.exit("These measurements have failed:\n" + "\n".join(errors))


if __name__ == "__main__":
    main()
