# SPDX-License-Identifier: Apache-2.0
"""Runs the senders and workers of an application, in an interpreter that has its framework."""

import json
import os
import pathlib
import shutil
import subprocess

import harness
import pytest

CONDA_PYTHON = harness.BUILD / "tests/bindings/conda/envs/frameworks/bin/python"
NEEDS_CONDA = pytest.mark.needs(
    "Celery 5.6 with Django 6 (from micromamba)", found=CONDA_PYTHON.exists()
)
NEEDS_BINDING = [
    pytest.mark.unsanitized("third-party programs are built without a sanitizer"),
    pytest.mark.needs("python3-dev", found=os.environ["HAVE_PYTHON_BINDING"] == "yes"),
]

# Evaluates each line of its input in a module. It starts slowly, so it serves many cases.
SENDER = """
import importlib, json, sys
scope = vars(importlib.import_module(sys.argv[1]))
for line in sys.stdin:
    try:
        reply = {"value": eval(line, scope)}
    except Exception as error:
        reply = {"error": f"{type(error).__name__}: {error}"}
    print(json.dumps(reply, default=str), flush=True)
"""


class Sender:
    """A process that stands for a web server."""

    def __init__(self, process):
        self.process = process
        self.calls = 0

    def __call__(self, expression):
        """Returns the value of an expression. Raises RuntimeError with its exception."""
        count, self.calls = self.calls, self.calls + 1
        self.process.popen.stdin.write(f"{expression}\n".encode())
        self.process.popen.stdin.flush()

        reply = json.loads(self.process.until(lambda p: p.lines()[count:], expression)[0])
        if "error" in reply:
            raise RuntimeError(reply["error"])
        return reply["value"]


class Application:
    """A module of tasks, which is copied with the binding to where any user can read it."""

    def __init__(self, bus, python, module):
        self.bus, self.python, self.module = bus, python, module
        self.directory = bus.directory / "application"
        self.directory.mkdir()

        here = pathlib.Path(__file__).parent
        for path in here / f"{module}.py", here / "journal.py":
            shutil.copy(path, self.directory)
        shutil.copy(harness.SOURCE / "tests/lib/waiting.py", self.directory)
        shutil.copy(harness.BUILD / ".libs/libbus.so.0", self.directory)
        shutil.copytree(harness.BUILD / "bindings/python/shmbus", self.directory / "shmbus")

        (self.directory / "journal").touch()
        (self.directory / "results").mkdir()
        subprocess.run(["chmod", "-R", "a+rwX", self.directory], check=True)

    def spawn(self, name, *arguments, bus=None, variables=None, **options):
        bus = bus or self.bus
        extra = {"BUS_SOCKET": str(bus.socket), **(variables or {})}
        extra["LD_LIBRARY_PATH"] = extra["PYTHONPATH"] = str(self.directory)
        extra["PYTHONDONTWRITEBYTECODE"] = ""  # so that only the first process compiles the copy
        command = ["env", "-C", self.directory, self.python, "-u", *arguments]
        return bus.spawn(command, name, env=bus.environment(extra=extra), **options)

    def sender(self, **options):
        arguments = "sender", "-c", SENDER, self.module
        return Sender(self.spawn(*arguments, stdin=subprocess.PIPE, **options))

    def journal(self):
        """Returns the lines that the tasks have recorded."""
        return (self.directory / "journal").read_text().splitlines()

    def wait_for(self, *lines, times=1):
        def are_recorded():
            journal = self.journal()
            return all(journal.count(line) >= times for line in lines)

        harness.until(are_recorded, lines, detail=lambda: str(self.journal()[-50:]))

    def release(self, name):
        """Lets the tasks continue that wait in journal.hold(name)."""
        (self.directory / f"{name}.released").touch()

    def jobs(self, queue, state):
        return self.bus.json("queue", "jobs", queue, "--state", state)

    def wait_for_jobs(self, queue, state, count):
        harness.until(lambda: len(self.jobs(queue, state)) == count, f"{count} {state} jobs")
        return self.jobs(queue, state)
