# SPDX-License-Identifier: Apache-2.0
"""Careless programs lose nothing, however they end.

The clients of the other tests flush, check and close with care. These programs are as short as a
README would write them. A *cell* is one program, in one language, on one path, with one event. The
same rules apply to all cells, except as EXEMPTIONS says. SHMBUS_CELLS=all runs every cell, and
otherwise those of SELECTION run.

`PROGRAM KIND [SETTING VALUE]...` turns each input into a record of the topic `results`, which it
sends without waiting. The inputs are numbers, and each is the key of its result. The sender counts
them itself, and the others take them from the topic, queue or service `inputs`.

The test paces a program through its standard input. A handler prints "start INPUT", and waits for a
line. It fails if that is "fail". Otherwise it sends the line as its result, and prints "done
INPUT". Once standard input is closed, handlers no longer wait, and the sender ends. So an event
always strikes at the same point: in the middle of a batch, and of a handler."""

import collections
import fcntl
import functools
import itertools
import os
import re
import signal
import struct
import subprocess
import sys
import typing

import disk
import harness
import pytest
import toolchain

SOURCES = harness.SOURCE / "tests/bindings/careless_programs"
DOCUMENT = harness.SOURCE / "docs/delivery.md"

PROGRAMS = "sender", "pipeline", "worker", "server"
PATHS = "direct", "busd"
LANGUAGES = {
    "c": [],
    "cpp": [toolchain.NEEDS_CXX],
    "python": [toolchain.NEEDS_PYTHON],
    "asyncio": [toolchain.NEEDS_PYTHON],
    "rust": [toolchain.NEEDS_CARGO],
}

# The inputs that are finished before the event, those that are handled just before it, and all.
EARLY, HANDLED, INPUTS = 4, 8, 12

# Each handle of a program may wait 10 s for an absent busd. The timeouts that must not delay its
# end are max.block.ms and delivery.timeout.ms, of 60 and 120 s.
END_TIMEOUT_S = 50

# A line in which libbus or a binding reports that records were not stored.
LOSS_REPORT = re.compile(r"records have failed|lost records|(records|they) may be lost")

# Without a background flush, a power cut loses all that the program has not had flushed.
BUSD_SETTINGS = {**harness.SMALL_SEGMENTS, "flush.interval.ms": 3600000}

pytestmark = toolchain.UNSANITIZED


class Cell(typing.NamedTuple):
    program: str
    language: str
    path: str
    event: str

    def __str__(self):
        return "-".join(self)

    def matches(self, pattern):
        """A pattern looks like a cell's name. Each part is "*", or values separated by "|"."""
        parts = zip(self, pattern.split("-"))
        return all(part == "*" or value in part.split("|") for value, part in parts)


# ---- running a program ---------------------------------------------------------------------------


class Trial:
    """The bus of one cell, and the runs of its program. A supervisor would start the later ones."""

    def __init__(self, bus, cell, command, variables):
        self.bus, self.cell, self.command = bus, cell, command
        self.runs = []
        self.calls = {}  # for a server, the process that sends each input
        self.settings = {"auto.commit.interval.ms": 100}  # of the program
        self.disk = disk.Disk(bus)
        self.disk_is_full = bus.directory / "full"

        # A program with direct access flushes by itself, so a power cut must know its flushes too.
        shadow = self.disk.shadow if cell.event == "power_cut" else None
        self.env = bus.environment(shadow=shadow, extra=variables)
        self.env["BUS_SOCKET"] = str(bus.socket)

        bus.settings = {**BUSD_SETTINGS, "group.initial.rebalance.delay.ms": 0}
        if cell.path == "busd":
            bus.settings["topic.access.direct"] = ""

        # Via busd, a record leaves the program within microseconds, but the end must find some.
        if cell.matches("*-*-busd-sigkill|sigterm|ctrl_c|error"):
            self.settings["linger.ms"] = 200

        # busd keeps space for two records of the maximum size, which the results must exceed. With
        # direct access, a record would then wait for a minute before it fails.
        if cell.event == "full_disk":
            bus.settings["log.segment.preallocate.bytes"] = 65536
            bus.settings["message.max.bytes"] = 131072
            self.settings["max.block.ms"] = 1000

    @property
    def run(self):
        return self.runs[-1]

    def start_busd(self):
        if self.cell.event == "power_cut":
            self.disk.start()
        elif self.cell.event == "full_disk":
            fault = "before:fallocate@results-0:1+:ENOSPC"
            self.bus.start(env=self.bus.environment(fault=fault, when=self.disk_is_full))
        else:
            self.bus.start()

    def start_program(self):
        run = self.bus.spawn(
            [*self.command, self.cell.program, *itertools.chain(*self.settings.items())],
            self.cell.program,
            env=self.env,
            stdin=subprocess.PIPE,
            preexec=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )
        fcntl.fcntl(run.popen.stdin, fcntl.F_SETPIPE_SZ, 1 << 20)  # so that feed() never blocks
        self.runs.append(run)

    def feed(self, lines):
        os.write(self.run.popen.stdin.fileno(), "".join(f"{line}\n" for line in lines).encode())

    def supply(self, numbers):
        """Sends these inputs. A pipeline gets them in one poll."""
        if self.cell.program == "server":
            for number in numbers:
                command = harness.BUILD / "tools/busctl/busctl", "request", "-t1m", "inputs", number
                self.calls[number] = self.bus.spawn(command, "call", env=self.env)
            harness.until(lambda: self.end_offset("inputs") == len(self.calls), "the requests")
        elif self.cell.program != "sender":
            text = "".join(f"{number}\n" for number in numbers)
            self.bus.busctl("produce", "-Xlinger.ms=1000", "inputs", stdin=text, env=self.env)

    def end_offset(self, topic):
        return self.bus.partitions(topic)[0]["end_offset"]

    def has_worker(self):
        return any(queue["workers"] for queue in self.bus.json("queue", "list"))

    def is_idle(self):
        """Returns true if all inputs so far are finished, as the bus or the callers see it."""
        if self.cell.program == "pipeline":
            done = self.bus.busctl("--json", "group", "describe", "inputs", check=False)
            return f'"committed":{self.end_offset("inputs")},' in done.stdout
        if self.cell.program == "worker":
            (queue,) = self.bus.json("queue", "describe", "inputs")
            return queue["waiting"] + queue["running"] + queue["delayed"] == 0
        return not any(call.alive() for call in self.calls.values())

    def begin(self):
        """Starts everything, and waits until the early inputs are finished."""
        self.start_busd()
        self.bus.busctl("topic", "create", "results")
        if self.cell.program in ("pipeline", "worker"):
            kind = "queue" if self.cell.program == "worker" else "topic"
            self.bus.busctl(kind, "create", "inputs")

        self.start_program()
        if self.cell.program == "server":
            self.run.until(lambda _: self.has_worker(), "the start of the service")

        self.supply(range(EARLY))
        self.feed(["ok"] * EARLY)
        self.run.until(lambda _: self.end_offset("results") == EARLY, "the early results")
        self.run.until(lambda _: self.is_idle(), "the end of the early inputs")

        topics = [topic for row in self.bus.json("client", "list") for topic in row["topics"]]
        assert {each["path"] for each in topics if each["topic"] == "results"} == {self.cell.path}

    def supply_remaining(self):
        self.supply(range(EARLY, INPUTS))
        self.wait_for_handler(EARLY)

    def wait_for_handler(self, done):
        """Waits until the program has handled `done` inputs, and waits for its next line."""
        started = 0 if self.cell.program == "sender" else done + 1
        self.run.until(
            lambda run: run.count("done") >= done and run.count("start") >= started,
            f"{done} handled inputs",
        )

    def advance(self):
        """Lets the program get to the middle of the remaining inputs."""
        self.supply_remaining()
        self.feed(["ok"] * (HANDLED - EARLY))
        self.wait_for_handler(HANDLED)

    def end_program(self, number=None):
        """Ends the program with a signal, or else in its usual way. Checks the rule ENDS."""
        if number is None and self.cell.program == "sender":
            self.run.popen.stdin.close()
        else:
            number = number or signal.SIGTERM
            self.run.signal(number)
            if any(map(self.cell.matches, FINISHES_HANDLER[number])):
                self.run.popen.stdin.close()

        try:
            return self.run.wait(END_TIMEOUT_S)
        except TimeoutError:
            pytest.fail(f"{ENDS}, but this one still runs:\n{self.run.tail()}")

    def end_calls(self):
        for call in self.calls.values():
            call.kill()

    def finish(self):
        """Has the remaining inputs handled. Restarts the program if it has ended, or ends now."""
        self.run.popen.stdin.close()
        if self.cell.program == "sender":
            self.end_program()
            return

        def is_finished():
            if self.is_idle():
                return True
            if not self.run.alive():
                assert len(self.runs) < 4, f"the program keeps failing:\n{self.run.tail()}"
                self.start_program()
                self.run.popen.stdin.close()
            return False

        harness.until(is_finished, "the end of all inputs", detail=lambda: self.run.tail())
        self.end_program()


# The programs that respond to a signal by finishing their work, for which they need their lines.
# All others must end although their handler still waits.
FINISHES_HANDLER = {
    signal.SIGTERM: ["worker|server-*-*-*", "pipeline-c|cpp|python|rust-*-*"],
    signal.SIGINT: ["pipeline|worker|server-rust-*-*"],
    signal.SIGKILL: [],
}


# ---- the events ----------------------------------------------------------------------------------


def power_cut(trial):
    trial.advance()

    # busd must not react to the end of the program. Seed 0 loses all that is not flushed.
    trial.bus.busd.signal(signal.SIGSTOP)
    trial.bus.busd.wait_stopped()
    trial.run.kill()
    trial.end_calls()
    trial.disk.lose_power(seed=0)
    trial.start_busd()


def sigkill(trial):
    trial.advance()
    trial.end_program(signal.SIGKILL)


def sigterm(trial):
    trial.advance()
    status = trial.end_program(signal.SIGTERM)
    assert status == 0 or trial.cell.program == "sender", trial.run.tail()


def ctrl_c(trial):
    trial.advance()
    trial.end_program(signal.SIGINT)


def error(trial):
    """The handler fails right after it has sent other results."""
    trial.supply_remaining()
    trial.feed(["ok"] * (HANDLED - EARLY) + ["fail"])


def full_disk(trial):
    """The disk has no space for the remaining results."""
    trial.supply_remaining()
    trial.disk_is_full.touch()
    trial.feed(["x" * 100000] * (INPUTS - EARLY))
    trial.bus.busd.wait_for_line("the disk is full")

    # A sender and a server end while the disk is full. The others get space again once they have
    # reacted to the failure, be it by finishing their inputs all the same.
    def has_reacted():
        return trial.run.count("start") > INPUTS or not trial.run.alive() or trial.is_idle()

    if trial.cell.program in ("pipeline", "worker"):
        harness.until(has_reacted, "a reaction to the failed results", detail=trial.run.tail)
        trial.disk_is_full.unlink()


def busd_stops(trial):
    """busd stops in order while the program is idle, as at a shutdown without an order."""
    assert trial.bus.stop() == 0
    status = trial.end_program()
    assert status == 0 or trial.cell.program != "sender", trial.run.tail()
    trial.start_busd()


def outage(trial):
    """busd stops first, but the program handles more inputs before it ends."""
    trial.supply_remaining()
    assert trial.bus.stop() == 0
    trial.end_calls()

    # Without busd, a worker or a server may get no input beyond its current one.
    trial.feed(["ok"])
    trial.run.until(lambda run: run.count("done") > EARLY, "a result without busd")

    # The normal end of `async with` is an explicit close, which keeps its long timeout.
    trial.end_program(signal.SIGINT if trial.cell.language == "asyncio" else None)
    trial.start_busd()


EVENTS = {
    event.__name__: event
    for event in (power_cut, sigkill, sigterm, ctrl_c, error, full_disk, busd_stops, outage)
}


# ---- the oracle ----------------------------------------------------------------------------------

KEEPS = "each finished input has its output"
ENDS = "a program ends when it is requested to"
REPEATS = "an orderly end repeats nothing"
REPORTS = "a loss is reported"
ANSWERS = "a call fails only if its handler does, and then with that error"


class Exemption(typing.NamedTuple):
    rules: list
    patterns: list
    sentence: str  # of DOCUMENT


EXEMPTIONS = [
    Exemption(
        [KEEPS, REPORTS],
        ["sender|server-*-*-power_cut"],
        "A power cut can lose the records that are not flushed yet, and no program is left to"
        " report that.",
    ),
    Exemption(
        [KEEPS, REPORTS],
        [
            "sender|server-*-busd-sigkill",
            "sender-c|cpp|rust-busd-sigterm|ctrl_c",
            "server-c|cpp-busd-ctrl_c",
        ],
        "Without direct access, a program that a signal kills loses the records that are still in"
        " its memory, without a report.",
    ),
    Exemption(
        [KEEPS],
        ["sender|server-*-*-full_disk"],
        "Records that fail because the disk is full are reported, but not sent again.",
    ),
    Exemption(
        [KEEPS],
        ["sender|server-*-busd-outage"],
        "A program without direct access that ends while `busd` is down loses the records that it"
        " has sent meanwhile, and reports that.",
    ),
]


def handled_inputs(runs):
    """Returns how often the handler has succeeded for each input."""
    lines = [line.split() for run in runs for line in run.lines()]
    return collections.Counter(int(number) for word, number in lines if word == "done")


def finished_inputs(trial):
    """Returns the inputs that will not be handled again, and seem to have succeeded."""
    if trial.cell.program == "sender":
        return set(handled_inputs(trial.runs))
    if trial.cell.program == "server":
        return {number for number, call in trial.calls.items() if call.out() == f"{number}\n"}
    return set(range(trial.end_offset("inputs")))


def violations(trial):
    """Yields each rule that the trial has broken, with the details. ENDS is checked earlier."""
    cell = trial.cell
    keys = trial.bus.busctl("consume", "--exit", "--format", "%k ", "results").stdout
    lost = sorted(finished_inputs(trial) - set(map(int, keys.split())))
    reports = [run.name for run in trial.runs if LOSS_REPORT.search(run.err())]

    if lost:
        yield KEEPS, f"{lost} have none"
    if lost and not reports:
        yield REPORTS, f"that of {lost} is not"
    if reports and not lost and cell.event not in ("full_disk", "outage"):
        yield REPORTS, f"{reports} have reported one that has not occurred"

    # A failed output or commit rightly repeats work, even if the program then exits with status 0.
    is_orderly = all(run.popen.returncode == 0 for run in trial.runs)
    repeated = sorted(number for number, count in handled_inputs(trial.runs).items() if count > 1)
    if repeated and is_orderly and cell.event not in ("full_disk", "outage"):
        yield REPEATS, f"{repeated} were handled again"

    # With these events the bus stays healthy, so another run answers what the first has left.
    if cell.matches("server-*-*-sigkill|sigterm|ctrl_c|error"):
        errors = [call.err() for call in trial.calls.values() if call.wait() != 0]
        expected = 1 if cell.event == "error" else 0
        if len(errors) != expected or not all("bad input" in text for text in errors):
            yield ANSWERS, f"the callers got these errors: {errors}"


# ---- the cells -----------------------------------------------------------------------------------

CELLS = [Cell(*values) for values in itertools.product(PROGRAMS, LANGUAGES, PATHS, EVENTS)]

# These have each value of each dimension, and few of the cells that wait for an absent busd.
SELECTION = [
    "sender-c-busd-error",
    "sender-c-busd-full_disk",
    "sender-cpp-busd-busd_stops",
    "sender-cpp-busd-error",
    "sender-python-busd-sigterm",
    "sender-asyncio-busd-outage",
    "sender-rust-direct-sigkill",
    "pipeline-c-direct-sigterm",
    "pipeline-cpp-direct-error",
    "pipeline-python-direct-ctrl_c",
    "pipeline-python-busd-full_disk",
    "pipeline-asyncio-direct-sigterm",
    "pipeline-rust-busd-error",
    "pipeline-rust-direct-power_cut",
    "worker-c-busd-power_cut",
    "worker-cpp-direct-full_disk",
    "worker-python-busd-sigkill",
    "worker-rust-busd-sigterm",
    "server-cpp-busd-sigterm",
    "server-asyncio-direct-ctrl_c",
    "server-rust-direct-error",
]


def cells_to_run():
    choice = os.environ.get("SHMBUS_CELLS", "selection")
    if choice not in ("all", "selection"):
        raise ValueError("SHMBUS_CELLS must be all or selection")

    cells = CELLS if choice == "all" else [Cell(*name.split("-")) for name in SELECTION]
    return [pytest.param(cell, id=str(cell), marks=LANGUAGES[cell.language]) for cell in cells]


@pytest.fixture(scope="module")
def tools():
    with harness.Bus() as directory_owner:
        yield toolchain.Toolchain(directory_owner)


@functools.cache
def build(tools, language):
    """Returns the command of the programs in a language."""
    if language == "python":
        return [sys.executable, SOURCES / "program.py"]
    if language == "asyncio":
        return [sys.executable, SOURCES / "program_asyncio.py"]
    if language == "rust":
        return [tools.compile_rust(SOURCES / "program.rs")]
    return [tools.compile(SOURCES / f"program.{language}")]


@pytest.mark.parametrize("cell", cells_to_run())
def test_cell(tools, bus, cell):
    """The careless program {cell} keeps the rules."""
    variables = {name: tools.env[name] for name in ("LD_LIBRARY_PATH", "PYTHONPATH")}
    trial = Trial(bus, cell, build(tools, cell.language), variables)

    trial.begin()
    EVENTS[cell.event](trial)
    trial.finish()

    exemptions = [each for each in EXEMPTIONS if any(map(cell.matches, each.patterns))]
    exempt = {rule for exemption in exemptions for rule in exemption.rules}
    broken = [f"{rule}, but {details}" for rule, details in violations(trial) if rule not in exempt]
    assert not broken, "\n".join([*broken, *(f"{run.name}:\n{run.err()}" for run in trial.runs)])


@pytest.mark.parametrize(
    "language", [pytest.param(name, marks=LANGUAGES[name]) for name in ("cpp", "asyncio", "rust")]
)
def test_error_is_a_crash(tools, bus, language):
    """Health names a group whose {language} program keeps ending with an error at one record."""
    variables = {name: tools.env[name] for name in ("LD_LIBRARY_PATH", "PYTHONPATH")}
    cell = Cell(
        "catching_pipeline" if language == "cpp" else "pipeline", language, "direct", "error"
    )
    trial = Trial(bus, cell, build(tools, language), variables)

    clock = bus.directory / "clock"
    clock.write_bytes(bytes(24))
    shim = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)}
    bus.start(env=bus.environment(extra=shim))
    for topic in "inputs", "results":
        bus.busctl("topic", "create", topic)
    trial.supply([0])
    bus.busctl("group", "reset", "inputs", "inputs", "--to", "beginning", "--execute")

    for run in range(4):
        with open(clock, "r+b") as file:
            file.write(struct.pack("qq", 0, 11 * run))
        trial.start_program()
        trial.feed(["fail"])
        trial.run.wait(END_TIMEOUT_S)
    assert "inputs in inputs:0 at offset 0 (4 members" in bus.problem("stuck_groups")


def test_exemptions():
    """Each exemption applies to some cells, and quotes a sentence of the reference."""
    text = " ".join(DOCUMENT.read_text().split())
    for exemption in EXEMPTIONS:
        assert exemption.sentence in text
        for pattern in exemption.patterns:
            assert any(cell.matches(pattern) for cell in CELLS), pattern
