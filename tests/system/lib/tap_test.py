# SPDX-License-Identifier: Apache-2.0
"""A case that needs a missing program is skipped, or fails if SHMBUS_CHECK=whole."""

import os
import subprocess
import sys

import tap

LACKING = """
import tap
tap.run("there", lambda: None, needs=["sh"])
tap.run("not there", lambda: None, needs=["sh", "no-such-program"])
tap.done()
"""


def told(check):
    env = {**os.environ, "PYTHONPATH": os.path.dirname(tap.__file__), "SHMBUS_CHECK": check}
    done = subprocess.run([sys.executable, "-c", LACKING], env=env, capture_output=True, text=True)
    there, lacking, *_ = done.stdout.splitlines()
    assert there == "ok - there" and "no-such-program" in done.stdout, done
    return done.returncode, lacking


def skipped():
    status, line = told("")
    assert status == 0 and line.startswith("ok - not there # SKIP"), (status, line)


def failed():
    assert told("whole") == (1, "not ok - not there")


tap.run("a case that needs a missing program is skipped", skipped)
tap.run("with SHMBUS_CHECK=whole it fails", failed)
tap.done()
