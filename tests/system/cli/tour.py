# SPDX-License-Identifier: Apache-2.0
"""Pastes the README's tour into an unprivileged user's shell as one block, and then types its
continuation line by line."""

import os
import pty
import re
import select
import shutil
import signal

import harness
import tap

PROMPT = b"tour> "
BENCH_TIMEOUT_S = 300.0
NOTES = "busctl: (consume: group billing, epoch|group reset: dry run|work: jobs-\\d+ at offset)"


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

    def type(self, lines, seconds=harness.TIMEOUT_S):
        """Types one or more lines at once. Returns the output up to the prompt after the last."""
        before = len(self.shown)
        os.write(self.end, lines.encode() + b"\n")
        for _ in lines.split("\n"):
            self.ready(seconds)
        return self.shown[before:].decode().replace("\r\n", "\n")

    def close(self):
        """Kills the shell and its children."""
        for line in (
            open(f"/proc/{self.pid}/task/{self.pid}/children", encoding="ascii").read().split()
        ):
            os.kill(int(line), signal.SIGKILL)
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        os.close(self.end)


def commands_in(text):
    return [line.strip() for line in text.splitlines() if line.startswith("    ")]


def user_names():
    with open("/etc/passwd", encoding="utf-8") as passwd:
        return [re.escape(line.split(":")[0]) for line in passwd]


def expect_lines(output, patterns):
    missing = [p for p in patterns if not re.search(f"^{p}$", output, re.M)]
    assert not missing, (missing, output)


def expect_no_error(output):
    assert not re.search("busctl: |busd: |bash: ", re.sub(NOTES, "", output)), output


def paste_readme(shell):
    """All lines wait in the terminal, where a command that read its input would take them."""
    text = (harness.SOURCE / "README.md").read_text()
    export, *commands = commands_in(re.search(r"## A short tour\n(.*?)\n## ", text, re.S)[1])
    assert export.startswith("export PATH=") and len(commands) > 10, commands
    output = shell.type("\n".join(commands)).replace(PROMPT.decode(), "")
    expect_no_error(output)
    users = user_names()
    expect_lines(output, [rf"[0-3] \d+ {user}" for user in users])
    expect_lines(output, [rf'{{.*"key":"{user}".*}}' for user in users])
    expect_lines(output, [r"partition count: +4", r"x:0:0:.*", r"lag: +1"])
    expect_lines(output, [rf"{len(users)} /etc/passwd", r".*delivery 2: xargs has exited.*"])
    assert re.findall(r"^new: (.*)", output, re.M) == ["late"], output


def promised_output(has_kcat):
    """Maps the start of a command to the patterns of the lines that it must print."""
    records = len(user_names()) + 1
    from_kcat = ["from kcat"] if has_kcat else []
    return {
        "shmbusctl replay": [rf"records: +{records}"],
        "shmbusctl top ": [rf"{topic} +4 +{records} .*" for topic in ("users", "u2")],
        "shmbusctl group reset": [r"shmbusctl: group reset: dry run.*--execute.*"],
        "shmbusctl consume -e -f '%k costs": ["cake costs 4\ntea costs 3"],
        "shmbusctl bench latency": [r".*p50.*"],
        "shmbusctl consume -e -f '%k %s": ["first frame", *from_kcat],
        "kcat -b localhost -C": ["cake is 4\ntea is 3"],
    }


def type_command(shell, line):
    """Types a command of the tour, adapted to the test. Returns its output."""
    seconds = harness.TIMEOUT_S
    if "kcat -b localhost" in line:
        listener = re.search(r'"listeners":"(.*?)"', shell.type("shmbusctl --json status"))[1]
        line = line.replace("-b localhost", f"-b {listener}")
    if line.startswith("shmbusctl bench latency"):
        # Shorten the benchmark: its two spinning processes need two CPUs, which may be busy.
        line = line.replace("latency", "latency --runs 1 --count 1000", 1)
        seconds = BENCH_TIMEOUT_S
    output = shell.type(line, seconds)
    expect_no_error(output)
    assert "status=0" in shell.type("echo status=$?"), output
    # Unlike a person, the test could outrun the background consumer, so wait for it.
    if line.startswith("shmbusctl consume -o end"):
        while b"early -> bird" not in shell.shown:
            shell.type("echo early:bird | shmbusctl produce -k : users")
    if line.startswith("echo still:here"):
        shell.until(b"still -> here")
    return output


def type_tour(shell):
    has_kcat = shutil.which("kcat")
    promised = promised_output(has_kcat)
    commands = commands_in((harness.SOURCE / "docs/tutorials/first-steps.md").read_text())
    unused = [start for start in promised if not any(c.startswith(start) for c in commands)]
    assert not unused, f"no longer in the tour: {unused}"
    for line in commands:
        if "kcat -b" in line and not has_kcat:
            tap.missing_dependency(f"the tour: {line}", "kcat")
            continue
        output = type_command(shell, line)
        for start in filter(line.startswith, promised):
            expect_lines(output, promised[start])
    assert not re.search(rb"tea (costs|is) 2", shell.shown), "compaction kept an old value"


def tour(bus):
    home = bus.directory / "home"
    for directory in (home, home / "run", home / "config", home / "config/shmbus"):
        directory.mkdir()
        os.chown(directory, harness.unprivileged_uid(), -1)
    # Port 9092 may be in use, so let the kernel choose a free one.
    (home / "config/shmbus/busd.conf").write_text("listeners = 127.0.0.1:0\n")
    programs = bus.program("busd").parent
    (programs / "shmbusctl").symlink_to(bus.program("busctl"))
    bus.data = home / "shmbus-tour"
    extra = {
        "HOME": str(home),
        "PATH": f"{programs}:{os.environ['PATH']}",
        "PS1": PROMPT.decode(),
        "XDG_CONFIG_HOME": str(home / "config"),
        "XDG_RUNTIME_DIR": str(home / "run"),
    }
    shell = Shell(home, bus.environment(extra=extra))
    try:
        paste_readme(shell)
        type_tour(shell)
        assert not list(bus.data.glob("topics/frames-*/*.log")), "the memory topic is on the disk"
        assert "status=0" in shell.type("kill %busd; wait $!; echo status=$?"), shell.shown
    finally:
        shell.close()
        bus.remove_shared_memory()


with harness.Bus() as one_bus:
    tap.run("the tour", tour, one_bus)
tap.done()
