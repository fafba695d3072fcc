# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of the comparison, and leaves none of them behind."""

import contextlib
import os
import signal
import subprocess
import tempfile

TIMEOUT_SECONDS = 60


class Failure(Exception):
    """One system could not be measured."""


@contextlib.contextmanager
def process_of(command, **options):
    """Runs a program during the block, and then kills whatever is left of it and its children."""
    words = [str(word) for word in command]
    try:
        process = subprocess.Popen(words, text=True, start_new_session=True, **options)
    except OSError as error:
        raise Failure(f"cannot run {words[0]}: {error.strerror}") from None

    with process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def failure_of(process, what, log):
    log.seek(0)
    last_lines = "".join(f"\n    {line.rstrip()}" for line in log.readlines()[-8:])
    return Failure(f"{os.path.basename(process.args[0])} {what}{last_lines}")


def output(*command, text=""):
    """Runs a program with `text` as its input, and returns its standard output."""
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
        with process_of(command, **pipes) as process:
            try:
                printed, _ = process.communicate(text, timeout=TIMEOUT_SECONDS)
            except subprocess.TimeoutExpired:
                raise failure_of(process, f"has not ended in {TIMEOUT_SECONDS} s", log) from None

            if process.returncode != 0:
                raise failure_of(process, f"has exited with status {process.returncode}", log)
            return printed.strip()
