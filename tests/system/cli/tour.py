# SPDX-License-Identifier: Apache-2.0
"""Types the README's tour line by line into an unprivileged user's shell."""

import os
import pty
import re
import select
import signal

import harness
import tap

PROMPT = b"tour> "
BENCH_TIMEOUT_S = 300.0
NOTES = "busctl: (consume: group billing, generation|group reset: nothing was changed)"


class Shell:
    """An interactive bash on its own pseudo-terminal."""

    def __init__(self, directory, env):
        self.shown = b""
        self.prompts = 0
        self.pid, self.end = pty.fork()
        if self.pid == 0:
            try:
                harness.drop_root()
                os.chdir(directory)
                os.execvpe("bash", ["bash", "--norc", "--noediting", "-i"], env)
            finally:
                os._exit(127)
        self.ready()

    def read(self):
        """Waits briefly for more output. Returns all output so far."""
        if select.select([self.end], [], [], 0.05)[0]:
            self.shown += os.read(self.end, 65536)
        return self.shown

    def until(self, word):
        harness.until(
            lambda: word in self.read(), word, detail=lambda: self.shown.decode(errors="replace")
        )

    def ready(self, seconds=harness.TIMEOUT_S):
        """Waits for the next prompt."""
        self.prompts += 1
        harness.until(
            lambda: self.read().count(PROMPT) >= self.prompts,
            "a prompt",
            seconds,
            detail=lambda: self.shown.decode(errors="replace"),
        )

    def type(self, line, seconds=harness.TIMEOUT_S):
        """Types a line and returns the output up to the next prompt."""
        before = len(self.shown)
        os.write(self.end, line.encode() + b"\n")
        self.ready(seconds)
        return self.shown[before:].decode()

    def close(self):
        """Kills the shell and its children."""
        for line in (
            open(f"/proc/{self.pid}/task/{self.pid}/children", encoding="ascii").read().split()
        ):
            os.kill(int(line), signal.SIGKILL)
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        os.close(self.end)


def tour_commands():
    """Returns the commands of the tour that follow the one that sets PATH."""
    text = (harness.SOURCE / "README.md").read_text()
    section = re.search(r"## A tour of 60 seconds\n(.*?)\n## ", text, re.S)[1]
    commands = [line.strip() for line in section.splitlines() if line.startswith("    ")]
    assert commands[0].startswith("export PATH=") and len(commands) > 10, commands
    return commands[1:]


def tour(bus):
    home = bus.directory / "home"
    for directory in (home, home / "run", home / "config", home / "config/shmbus"):
        directory.mkdir()
        os.chown(directory, harness.unprivileged_uid(), -1)
    # Port 9092 may be in use.
    (home / "config/shmbus/busd.conf").write_text("listeners =\n")
    programs = bus.program("busd").parent
    bus.program("busctl")
    bus.data = home / ".local/state/shmbus"
    extra = {
        "HOME": str(home),
        "PATH": f"{programs}:{os.environ['PATH']}",
        "PS1": PROMPT.decode(),
        "XDG_CONFIG_HOME": str(home / "config"),
        "XDG_RUNTIME_DIR": str(home / "run"),
    }
    shell = Shell(home, bus.environment(extra=extra))
    try:
        for line in tour_commands():
            # Shorten the benchmark: its two spinning processes need two CPUs, which may be busy.
            short = line.replace(
                "busctl bench latency", "busctl bench latency --runs 1 --count 1000"
            )
            output = shell.type(short, harness.TIMEOUT_S if short == line else BENCH_TIMEOUT_S)
            output = re.sub(NOTES, "", output)
            assert (
                "busctl: " not in output and "busd: " not in output and "bash: " not in output
            ), output
            if line.startswith("busctl consume -o end"):
                # Unlike a person, the test could outrun the background consumer, so wait for it.
                while b"early -> bird" not in shell.shown:
                    shell.type("echo early:bird | busctl produce -k : users")
        shell.type("kill %busd")
        shell.until(b" ended")
        assert b"nobody -> again" in shell.shown, shell.shown
        assert re.search(rb"\nlag: +1\r", shell.shown), shell.shown
        assert (
            b"\ncake costs 4\r\ntea costs 3\r" in shell.shown and b"tea costs 2" not in shell.shown
        )
    finally:
        shell.close()
        bus.remove_shared_memory()


with harness.Bus() as one_bus:
    tap.run("the tour in the README", tour, one_bus)
tap.done()
