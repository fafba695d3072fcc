# SPDX-License-Identifier: Apache-2.0
"""Runs a test under a time limit, and ends every process that the test has started.

    supervise.py SECONDS COMMAND...

At the time limit, or if this process is interrupted or loses its parent, the test receives SIGINT,
so that it can remove its files. Exits with the status of the test, or with 124 after the limit."""

import contextlib
import ctypes
import os
import pathlib
import signal
import sys
import time

GRACE_S = 10
TIMED_OUT = 124
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
SIGNALS = {signal.SIGCHLD, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}


def wait_for_exit(test, seconds, signals):
    """Returns the exit status of the test, as a shell reports it. Raises TimeoutError after
    `seconds`, and InterruptedError after one of `signals`. Also reaps the processes that it
    adopts."""
    deadline = time.monotonic() + seconds
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == test:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code

        if pid == 0:
            received = signal.sigtimedwait(signals, max(deadline - time.monotonic(), 0))
            if not received:
                raise TimeoutError
            if received.si_signo != signal.SIGCHLD:
                raise InterruptedError


def interrupt(test):
    """Further signals do not shorten the wait: the parent forwards one, and causes another if it
    then exits."""
    os.killpg(test, signal.SIGINT)
    with contextlib.suppress(TimeoutError):
        wait_for_exit(test, GRACE_S, {signal.SIGCHLD})


def children():
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has exited
            if int((path / "stat").read_bytes().rpartition(b")")[2].split()[1]) == os.getpid():
                yield int(path.name)


def kill_descendants():
    """This process adopts the children of each one that it kills, whatever their session is."""
    while pids := list(children()):
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        os.wait()


def main():
    seconds, command = int(sys.argv[1]), sys.argv[2:]
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    prctl = ctypes.CDLL(None).prctl
    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    prctl(PR_SET_PDEATHSIG, signal.SIGHUP, 0, 0, 0)
    os.setpgid(0, 0)  # to survive a SIGKILL that is sent to the process group of make

    # Python ignores SIGPIPE and SIGXFSZ, and a background job of a script ignores SIGINT.
    defaults = {*SIGNALS, signal.SIGPIPE, signal.SIGXFSZ}
    test = os.posix_spawnp(
        command[0], command, os.environ, setpgroup=0, setsigmask=(), setsigdef=defaults
    )

    try:
        return wait_for_exit(test, seconds, SIGNALS)
    except TimeoutError:
        print(f"# timed out after {seconds} s", flush=True)
        interrupt(test)
        return TIMED_OUT
    except InterruptedError:
        interrupt(test)
        return 128 + signal.SIGINT
    finally:
        kill_descendants()


sys.exit(main())
