# SPDX-License-Identifier: Apache-2.0
"""Describes the state of a bus for the report of a failed case."""

import re
import shutil
import signal
import subprocess

LOG_LINES = 25
LINE_CHARACTERS = 400

# A frame of busd's backtrace, as backtrace_symbols_fd() prints it for a program without symbols.
FRAME = re.compile(r"^(\S*/busd\w*)\(\+(0x[0-9a-f]+)\)\s*\[0x[0-9a-f]+\]$")
# The line of a failed MUST(), or else the first one of any other crash.
CRASH = re.compile(r"^.*(assertion failed|crashed with SIG|Sanitizer|runtime error).*$", re.M)


def name_frame(line):
    """Replaces the address in a line of a backtrace by its function, file and line."""
    frame = FRAME.match(line)
    if not frame or not shutil.which("addr2line"):
        return line

    # A frame has the address to which its call returns, which may belong to the next line.
    call_address = hex(int(frame[2], 16) - 1)
    command = ["addr2line", "--functions", "--inlines", "--pretty-print", "-e", frame[1]]
    done = subprocess.run([*command, call_address], capture_output=True, text=True)
    places = re.sub(r"(?<= at )\S*/\.\./| \(discriminator \d+\)", "", done.stdout.strip())
    return "    " + places.replace("\n", "\n    ") if places else line


def end_of_log(log):
    """Returns the last lines. A crash is included as a whole, with the lines that precede it."""
    crash = CRASH.search(log)
    split_at = crash.start() if crash else len(log)
    lines = log[:split_at].splitlines()[-LOG_LINES:] + log[split_at:].splitlines()[: 3 * LOG_LINES]
    return "\n".join(name_frame(line[:LINE_CHARACTERS]) for line in lines)


def state(bus, busd):
    status = busd.popen.poll()
    if status is None or busd in bus.killed_at_exit:
        return "was running"
    if status < 0:
        return f"had been ended by {signal.Signals(-status).name}"
    return f"had exited with status {status}"


def crashes(bus):
    """Returns one line for each busd of the bus that has crashed."""
    found = (CRASH.search(busd.err()) for busd in bus.daemons)
    return [f"busd of {bus} has crashed: {crash[0]}" for crash in found if crash]


def describe(bus):
    """Returns the end of the log of the last busd, and of each earlier one that has crashed."""
    parts = []
    for busd in bus.daemons:
        if busd is bus.daemons[-1] or CRASH.search(busd.err()):
            parts.append(f"{busd.name} {state(bus, busd)}; the end of its log:")
            parts.append(end_of_log(busd.err()))

    if bus.is_kept:
        parts.append(f"The data and the output of each process are kept in {bus.directory}")
    return "\n".join(parts)
