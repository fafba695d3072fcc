# SPDX-License-Identifier: Apache-2.0
"""Extracts the commands, their output and the files from the pages in docs."""

import re
import textwrap

import harness

PROMPT = r"[\w-]*[#$]"
COMMAND = re.compile(rf"^    ({PROMPT}) (.+)\n((?:    (?!{PROMPT} ).*\n)*)", re.M)


def read(name):
    return (harness.SOURCE / f"docs/{name}.md").read_text()


def sections(text, level=2):
    """Returns the text of each section whose heading has that level, by its title."""
    return dict(re.findall(rf"(?ms)^#{{{level}}} (.+?)\n(.*?)(?=^#{{2,{level}}} |\Z)", text))


def commands(text):
    """Returns the prompt, the line and the shown output of each indented command."""
    found = COMMAND.findall(text)
    assert found, f"no command in: {text}"
    return [(prompt, line, textwrap.dedent(shown)) for prompt, line, shown in found]


def files(text):
    """Returns the fenced blocks that begin with a file name in a comment, by that name."""
    return dict(re.findall(r"(?s)```\w+\n# (\S+)\n(.*?)```", text))


def check_output(done, shown):
    """Checks that a command has succeeded, and has printed what the guide shows, if anything.

    A line of three dots stands for any lines, and a count of bytes may differ."""
    assert done.returncode == 0, done

    shown, printed = (re.sub(r"bytes: +\d+", "bytes", text) for text in (shown, done.stdout))
    pattern = ".*".join(map(re.escape, shown.split("...\n")))
    assert not shown or re.fullmatch(pattern, printed, re.S), (shown, done)


def follow(bus, text, env):
    """Writes the files of a guide into the directory of `bus`, and runs its commands there."""
    for name, content in files(text).items():
        (bus.directory / name).write_text(content)

    path = f"{harness.BUILD}/tools/busctl:{env['PATH']}"
    env = harness.without_leak_check({**env, "PATH": path, "BUS_SOCKET": str(bus.socket)})
    for _, line, shown in commands(text):
        shell = "env", "-C", bus.directory, "bash", "-o", "pipefail", "-c"
        check_output(bus.run(*shell, line, env=env), shown)
