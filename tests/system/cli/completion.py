# SPDX-License-Identifier: Apache-2.0
"""Completes command lines in zsh and fish. busctl.py covers bash and the choice of candidates."""

import os
import pty
import re
import select
import shlex

import harness
import pytest


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        shared.start()
        shared.busctl("topic", "create", "orders")
        (shared.directory / "some-file").touch()
        yield shared


@pytest.fixture(scope="module")
def env(bus):
    programs = bus.program("busctl").parent
    (programs / "shmbusctl").symlink_to("busctl")
    return bus.environment(extra={"PATH": f"{programs}:{os.environ['PATH']}"})


def cases(bus):
    """Returns pairs of a command line and what completion makes of its last word. A space follows
    a word that is complete."""
    return (
        ("shmbusctl pro", "produce "),
        ("busctl topic cr", "create "),
        ("shmbusctl produce --compr", "--compression "),
        ("shmbusctl produce --compression=zs", "--compression=zstd "),
        ("shmbusctl topic create -c retention.b", "retention.bytes="),
        ("shmbusctl sandbox -c num.par", "num.partitions="),
        ("shmbusctl topic create -c storage.type=m", "storage.type=memory "),
        ("shmbusctl topic create --config=storage.type=m", "--config=storage.type=memory "),
        (f"shmbusctl --socket '{bus.socket}' consume or", "orders "),
        (f"shmbusctl --socket={bus.socket} consume ", "orders "),
        (f"shmbusctl log verify {bus.directory}/some-f", f"{bus.directory}/some-file "),
    )


def script(bus, shell, name):
    """Writes the completion script of a shell as `make install` would, and returns its path."""
    text = (harness.SOURCE / f"tools/busctl/completion.{shell}.in").read_text()
    path = bus.directory / shell / name
    path.parent.mkdir()
    path.write_text(text.replace("@SHMBUSCTL@", "shmbusctl").replace("@BUSCTL@", "busctl"))
    return path


@pytest.mark.needs("fish")
def test_fish(bus, env):
    """fish completion."""
    path = script(bus, "fish", "shmbusctl.fish")
    program = f"source {path}; for line in $argv; complete --do-complete $line; end"
    done = bus.run("fish", "--no-config", "-c", program, *dict(cases(bus)), env=env)
    found = [line.split("\t")[0] for line in done.stdout.splitlines()]
    assert found == [word.strip() for _, word in cases(bus)] and not done.stderr, done


@pytest.mark.needs("zsh")
def test_zsh(bus, env):
    """zsh completion.

    Types each line and a tab at a terminal, and then a key that prints and clears the line."""
    directory = script(bus, "zsh", "_shmbusctl").parent
    (directory / ".zshrc").write_text(
        f"fpath=({shlex.quote(str(directory))} $fpath); autoload compinit; compinit -u -D\n"
        'show() { print -r -- "<<$BUFFER>>"; BUFFER= }; zle -N show; bindkey -e "^G" show\n'
        "PS1='ready>'\n"
    )
    terminal, other_end = pty.openpty()
    shell = bus.spawn(
        ["setsid", "--ctty", "sh", "-c", "exec zsh --no-globalrcs -i >&0 2>&0"],
        "zsh",
        env={**env, "ZDOTDIR": str(directory), "TERM": "vt100"},
        stdin=other_end,
    )
    shown = bytearray()

    def read_until(pattern):
        def search():
            if select.select([terminal], [], [], 0.05)[0]:
                shown.extend(os.read(terminal, 65536))
            return re.search(pattern, shown.decode(errors="replace"))

        return harness.until(search, pattern, detail=lambda: repr(shown))

    read_until("ready>")
    for line, word in cases(bus):
        shown.clear()
        os.write(terminal, f"{line}\t\a".encode())
        completed = read_until("<<(.*)>>")[1]
        assert completed == f"{line.rpartition(' ')[0]} {word}", (line, shown)
    shell.kill()
