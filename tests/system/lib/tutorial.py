# SPDX-License-Identifier: Apache-2.0
"""Follows a document as its reader would: as an unprivileged user, in `./quickstart shell`, on as
many terminals as the text names.

A `console` block belongs to the terminal that the text has last named, as in **terminal 2**. A line
that starts with "$ " is typed, and "^C" is Ctrl-C. The other lines are all that the terminal may
show, except that times and spacing may differ, and that "..." stands for any text. A block without
a command shows the further output of a running program. Each command must exit with status 0.

A comment such as <!-- test: retry; status 1 --> changes the rules for the block after it:

    retry          The command is repeated until its output matches. A person types more slowly
                   than a program starts, but this test does not.
    status N       The command exits with that status.
    unordered      The lines come from several programs, in any order.
    ignore REGEX   Text that matches is removed from both sides of the comparison.

A `python` block that starts with "# NAME.py" is saved as that file. Any other is an excerpt, which
must occur in one of the programs that the document links to."""

import contextlib
import dataclasses
import os
import pathlib
import pty
import re
import select
import shutil
import signal
import socket
import subprocess
import termios

import harness
import pytest

# What the documents use of the build directory.
BUILT_FILES = [
    "tools/busctl/completion.bash",
    "uninstalled/bin/busd",
    "uninstalled/bin/shmbusctl",
    "uninstalled/lib/libbus.so.0",
    "uninstalled/python",
    "uninstalled/stamp",
]

# Only the system's Python has the packages that apt has installed.
PATH = f"/usr/bin:{os.environ['PATH']}"

CTRL_C = "^C"
PROMPT = re.compile(r"<status (\d+)>")
JOB_NOTICE = re.compile(r"\[\d+\]( \d+|[-+ ] +(Done|Killed|Terminated) .*)\n")
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+[-+][\d:]+|[\d.]+ ms\b")

# The documents use these ports, which the test replaces with free ones.
PORT = re.compile(r"\b(8000|8025|9092)\b")

MARKUP = re.compile(
    r"\*\*terminal\s(?P<terminal>\d)\*\*"
    r"|(<!-- test: (?P<rules>[^\n]*) -->\n)?```(?P<language>\w*)\n(?P<block>.*?)```",
    re.S,
)


@dataclasses.dataclass
class Step:
    terminal: int
    rules: dict
    typed: str = ""
    shown: str = ""
    keeps_running: bool = False

    def _normalize(self, text):
        text = TIME.sub("TIME", text)
        if "ignore" in self.rules:
            text = re.sub(self.rules["ignore"], "", text, flags=re.M)

        lines = [" ".join(line.split()) + "\n" for line in text.splitlines() if line.strip()]
        return sorted(lines) if "unordered" in self.rules else lines

    def matches(self, output):
        pattern = ""
        for line in self._normalize(self.shown):
            if line == "...\n":
                pattern += r"(.*\n)*"
            else:
                pattern += ".*".join(re.escape(part) for part in line.split("..."))

        return re.fullmatch(pattern, "".join(self._normalize(output)))


def parse_console(block, terminal, comment):
    rules = dict(rule.partition(" ")[::2] for rule in comment.split("; ")) if comment else {}
    assert rules.keys() <= {"retry", "status", "unordered", "ignore"}, comment

    steps = [Step(terminal, rules)]
    for line in block.splitlines():
        if line.startswith("$ ") or line == CTRL_C:
            steps.append(Step(terminal, rules, typed=line.removeprefix("$ ")))
        else:
            steps[-1].shown += line + "\n"

    return [step for step in steps if step.typed or step.shown]


def parse(text):
    """Returns the steps and the Python blocks of a document."""
    steps, programs, terminal = [], [], 1
    for found in MARKUP.finditer(text):
        if found["terminal"]:
            terminal = int(found["terminal"])
        elif found["language"] == "python":
            programs.append(found["block"])
        else:
            assert found["language"] == "console", f"cannot test this block:\n{found[0]}"
            steps += parse_console(found["block"], terminal, found["rules"])

    last_commands = {}
    for step in steps:
        if step.typed == CTRL_C:
            last_commands[step.terminal].keeps_running = True
        elif step.typed:
            last_commands[step.terminal] = step

    return steps, programs


class Terminal:
    """`./quickstart shell` on a pseudo-terminal that does not echo."""

    def __init__(self, tree, env):
        self._unchecked = ""  # the output that no step has matched yet
        self._pid, self._fd = pty.fork()
        if self._pid == 0:
            try:
                attributes = termios.tcgetattr(0)
                attributes[3] &= ~termios.ECHO
                termios.tcsetattr(0, termios.TCSANOW, attributes)
                # SIGINT is ignored if make runs in the background.
                signal.signal(signal.SIGINT, signal.SIG_DFL)
                harness.drop_root()
                os.chdir(tree)
                os.execve("./quickstart", ["./quickstart", "shell"], env)
            finally:
                os._exit(127)

    def set_prompt(self):
        self._type("set +o emacs; PS1='<status $?>'")
        self._wait_for_status()
        self._unchecked = ""

    def _read(self):
        while select.select([self._fd], [], [], 0)[0]:
            try:
                self._unchecked += os.read(self._fd, 65536).decode(errors="replace")
            except OSError:
                raise RuntimeError(f"the shell has exited:\n{self._unchecked}") from None
        return self._unchecked

    def _output(self):
        """Returns what the programs have left on the screen. A progress meter erases itself."""
        text = PROMPT.sub("", self._read()).replace("\r\n", "\n")
        return JOB_NOTICE.sub("", re.sub(r".*\r|\x1b\[[\d;]*[Km]", "", text))

    def _type(self, line):
        os.write(self._fd, b"\x03" if line == CTRL_C else f"{line}\n".encode())

    def _until(self, predicate, what):
        return harness.until(predicate, what, detail=lambda: f"but got:\n{self._output()}")

    def _wait_for_status(self):
        return self._until(lambda: PROMPT.search(self._read()), "a prompt")[1]

    def _repeat(self, step):
        self._unchecked = ""
        self._type(step.typed)
        self._wait_for_status()
        return step.matches(self._output())

    def follow(self, step):
        expected = f"terminal {step.terminal} to show:\n$ {step.typed}\n{step.shown}"

        if "retry" in step.rules:
            self._until(lambda: self._repeat(step), expected)
        elif step.typed:
            self._type(step.typed)

        if step.typed and not step.keeps_running:
            status = self._wait_for_status()
            assert status == step.rules.get("status", "0"), (step.typed, status, self._output())

        def is_shown():
            output = self._output()
            return output[-1:] in ("", "\n") and step.matches(output)

        self._until(is_shown, expected)
        self._unchecked = ""

    def close(self):
        """Kills the shell, and all other processes of its session."""
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                if os.getsid(int(process.name)) == self._pid:
                    os.kill(int(process.name), signal.SIGKILL)

        os.waitpid(self._pid, 0)
        os.close(self._fd)


class Reader(contextlib.ExitStack):
    """A user with an empty home directory, and a copy of the built source tree."""

    def __init__(self):
        super().__init__()
        self._bus = self.enter_context(harness.Bus())
        self._tree = self._bus.directory / "shmbus"
        self.home = self._bus.directory / "home"
        self._terminals = {}
        self._ports = {}
        self._shm_directories = set()
        self.callback(self._remove_shared_memory)

        self._copy_tree()
        self.home.mkdir()
        (self._bus.directory / "run").mkdir()
        owner = str(harness.unprivileged_uid())
        subprocess.run(["chown", "-R", owner, self._bus.directory], check=True)
        subprocess.run(["chmod", "-R", "go-w", self._bus.directory], check=True)

    def _copy_tree(self):
        """The user may have no access to the real directories, as when they are in /root."""
        ignored = shutil.ignore_patterns("*.db", "build", "node_modules", "target")
        for name in ("examples", "packaging/quickstart"):
            shutil.copytree(harness.SOURCE / name, self._tree / name, ignore=ignored)
        shutil.copy(harness.SOURCE / "quickstart", self._tree)

        (self._tree / "build").mkdir()
        copy = ["cp", "-R", "--dereference", "--parents", *BUILT_FILES, self._tree / "build"]
        subprocess.run(copy, cwd=harness.BUILD, check=True)
        subprocess.run(["chmod", "-R", "u+w", self._tree], check=True)  # for make distcheck

        order = self._tree / "examples/shop/order.sh"
        order.write_text(self._with_free_ports(order.read_text()))

    def _with_free_ports(self, text):
        def free_port(found):
            # While this socket is bound, the kernel gives its port to no other test. It does not
            # listen, so a server with SO_REUSEADDR can bind the port too.
            if found[0] not in self._ports:
                holder = self.enter_context(socket.socket())
                holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                holder.bind(("127.0.0.1", 0))
                self._ports[found[0]] = str(holder.getsockname()[1])
            return self._ports[found[0]]

        return PORT.sub(free_port, text)

    def _terminal(self, number):
        if number not in self._terminals:
            env = {
                "BUSD_LISTENERS": self._with_free_ports("127.0.0.1:9092"),
                "HISTFILE": "",
                "HOME": str(self.home),
                "PATH": PATH,
                "SHELL": "/bin/bash",
                "TERM": "dumb",
                "XDG_RUNTIME_DIR": str(self._bus.directory / "run"),
            }
            if not harness.DIRECT:
                env["BUSD_TOPIC_ACCESS_DIRECT"] = ""
            terminal = self._terminals[number] = Terminal(self._tree, env)
            self.callback(terminal.close)
            terminal.set_prompt()

        return self._terminals[number]

    def _find_shared_memory(self):
        """Only the data directory names its shared memory, and the document will delete that."""
        for directory, _, files in os.walk(self.home):
            if "format" in files:
                self._bus.data = pathlib.Path(directory)
                self._shm_directories.update(self._bus.shm_directories())

    def _wait_for_deletion(self, topic):
        """busd removes a memory topic in the background. If it is stopped within milliseconds,
        which is sooner than a person can type, it leaves that for its next start."""
        paths = [directory / f"{topic}-0" for directory in self._shm_directories]
        harness.until(lambda: not any(path.exists() for path in paths), f"the deletion of {topic}")

    def _remove_shared_memory(self):
        for directory in self._shm_directories:
            shutil.rmtree(directory, ignore_errors=True)

    def type(self, command, shown=""):
        """Runs a command in terminal 1."""
        self._terminal(1).follow(Step(1, {}, command, shown))

    def follow(self, document):
        path = harness.SOURCE / document
        steps, programs = parse(self._with_free_ports(path.read_text()))
        assert steps, f"{document} has no commands"

        for program in programs:
            if name := re.match(r"# (\w+\.py)\n", program):
                (self._tree / name[1]).write_text(program)
                (self._tree / name[1]).chmod(0o644)
            else:
                expect_excerpt(path, program)

        for step in steps:
            self._terminal(step.terminal).follow(step)
            self._find_shared_memory()
            for topic in re.findall(r"^topic (\S+): deleted$", step.shown, re.M):
                self._wait_for_deletion(topic)

    def expect_clean(self):
        """Asserts that no process, output, file or shared memory is left."""
        for number, terminal in self._terminals.items():
            terminal.follow(Step(number, {}, "jobs -r"))

        files = [path for path in self.home.rglob("*") if path.is_file()]
        assert not files, files

        assert self._shm_directories, "the test has not found the shared memory"
        remaining = [list(path.iterdir()) for path in self._shm_directories if path.exists()]
        assert not remaining, remaining


def expect_excerpt(document, excerpt):
    links = re.findall(r"\]\((\S+\.py)\)", document.read_text())
    sources = " ".join((document.parent / link).read_text() for link in links)
    assert " ".join(excerpt.split()) in " ".join(sources.split()), f"not in the example:\n{excerpt}"


def follow(document):
    """Follows a tutorial, including its clean-up."""
    with Reader() as reader:
        reader.follow(document)
        reader.expect_clean()


# The markers of a case in which the system's Python loads this build's module.
NEEDS = [
    pytest.mark.unsanitized("third-party programs are built without a sanitizer"),
    pytest.mark.needs("python3-dev", found=os.environ.get("HAVE_PYTHON_BINDING") == "yes"),
]
