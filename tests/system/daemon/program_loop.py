# SPDX-License-Identifier: Apache-2.0
"""The process of a programs.Program: program_loop.py UID.

Runs each line of its input as Python, and prints the value and the error as one line of JSON."""

import ctypes
import json
import os
import resource
import signal
import sys
import threading
import time

import shmbus

PR_SET_PDEATHSIG = 1


def receive(consumer, last, seconds=60):
    """Returns the start of each value, up to and including `last`."""
    values, deadline = [], time.monotonic() + seconds
    while last not in values:
        if time.monotonic() > deadline:
            raise TimeoutError(f"no {last!r} after {values[-3:]}")
        for record in consumer.consume(1, 0.1):
            values.append(bytes(record.value()[:16]).decode().strip())
    return values


def open_consumer(topic, zero_copy=True):
    consumer = shmbus.Consumer({}, zero_copy=zero_copy)
    consumer.assign([topic])
    return consumer


def in_deaf_thread(action):
    """Returns the result of action(), from a new thread that blocks all signals."""
    results = []

    def run():
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        results.append(action())

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    return results[0]


def address_space():
    with open("/proc/self/statm") as statm:
        return int(statm.read().split()[0]) * resource.getpagesize()


def limit_address_space(spare_bytes):
    resource.setrlimit(resource.RLIMIT_AS, (address_space() + spare_bytes,) * 2)


def use_up_descriptors():
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
    try:
        while True:
            os.dup(0)
    except OSError:
        pass


def main():
    # The user may have no access to the build directory, so it changes only after the imports.
    uid = int(sys.argv[1])
    os.setgroups([])
    os.setgid(uid)
    os.setuid(uid)
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)  # a test ends only unshare

    names = dict(globals())
    for line in sys.stdin:
        try:
            try:
                code = compile(line, "line", "eval")
            except SyntaxError:
                code = compile(line, "line", "exec")
            result = eval(code, names), None
        except Exception as error:
            result = None, repr(error)
        print(json.dumps(result, default=repr), flush=True)


if __name__ == "__main__":
    main()
