# SPDX-License-Identifier: Apache-2.0
"""A case that needs a missing program is skipped, or fails if SHMBUS_CHECK=whole."""

import os
import subprocess
import sys

import tap

SCRIPT = """
import tap
tap.run("there", lambda: None, needs=["sh"])
tap.run("not there", lambda: None, needs=["sh", "no-such-program"])
tap.done()
"""


def run_with_check(check):
    env = {**os.environ, "PYTHONPATH": os.path.dirname(tap.__file__), "SHMBUS_CHECK": check}
    done = subprocess.run([sys.executable, "-c", SCRIPT], env=env, capture_output=True, text=True)
    first, second, *_ = done.stdout.splitlines()
    assert first == "ok - there" and "no-such-program" in done.stdout, done
    return done.returncode, second


def skipped():
    status, line = run_with_check("")
    assert status == 0 and line.startswith("ok - not there # SKIP"), (status, line)


def failed():
    assert run_with_check("whole") == (1, "not ok - not there")


tap.run("a case that needs a missing program is skipped", skipped)
tap.run("with SHMBUS_CHECK=whole it fails", failed)
tap.done()
