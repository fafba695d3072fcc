# SPDX-License-Identifier: Apache-2.0
"""Runs several copies of patterns.py, and checks that nothing is lost or wrongly repeated.

As a program, it serves the tests of the packages, in a container that has no pytest:

    traffic.py COMMAND...    runs each shell command in turn, while one copy is running"""

import collections
import pathlib
import subprocess
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "lib"))
import waiting  # noqa: E402

TIMEOUT_S = 90
PROGRESS_ITEMS = 10

# `writer` is the role whose items a reading role must finish. If it `is_shared`, the programs
# divide the items among themselves. Otherwise each program gets all of them.
Reader = collections.namedtuple("Reader", "writer is_shared may_repeat")
READERS = {
    "read": Reader("send", is_shared=False, may_repeat=False),
    "follow": Reader("produce", is_shared=False, may_repeat=False),
    "audit": Reader("commit", is_shared=False, may_repeat=False),
    "watch": Reader("put", is_shared=False, may_repeat=True),
    "member": Reader("send", is_shared=True, may_repeat=True),
    "work": Reader("enqueue", is_shared=True, may_repeat=True),
    "due": Reader("schedule", is_shared=True, may_repeat=True),
    "serve": Reader("call", is_shared=True, may_repeat=False),
}
WRITERS = sorted({reader.writer for reader in READERS.values()})


class Program:
    """One copy of patterns.py. The options are those of subprocess.Popen."""

    def __init__(self, name, directory, **options):
        self.name = name
        self.output, self.log = directory / f"{name}.out", directory / f"{name}.err"
        with open(self.output, "wb") as output, open(self.log, "wb") as log:
            # Another user may be unable to read the source tree.
            command = [sys.executable, "-c", (HERE / "patterns.py").read_text(), name]
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=log, bufsize=0, **options
            )

    def finished(self):
        """Returns the items that each role has finished so far. Fails if the program has ended."""
        assert self.process.poll() is None, f"{self.name} has ended:\n{self.log.read_text()}"

        items = collections.defaultdict(list)
        for line in self.output.read_text().split("\n")[:-1]:
            role, item = line.split()
            items[role].append(item)
        return items


class Traffic:
    """The programs on one bus or cluster. Their output goes to files in `directory`."""

    def __init__(self, directory):
        self.directory = pathlib.Path(directory)
        self.programs = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for program in self.programs:
            program.process.kill()
            program.process.wait()

    def start(self, name, **options):
        """Starts a program, waits until it works, and returns the version of its libbus."""
        self.programs.append(Program(name, self.directory, **options))
        self.expect_progress()
        return self.programs[-1].finished()["libbus"][0]

    def expect_progress(self):
        """Waits until each writer has written more, and the readers have finished all of that."""
        before = {program: program.finished() for program in self.programs}

        def stalled_writers():
            for program, earlier in before.items():
                finished = program.finished()
                for role in WRITERS:
                    if len(finished[role]) < len(earlier[role]) + PROGRESS_ITEMS:
                        yield f"{role} of {program.name} makes no progress"

        self._wait_for_none(stalled_writers)
        self._expect_delivery()

    def finish(self):
        """Ends the writing, checks the whole history, and returns the number of written items."""
        self.expect_progress()
        for program in self.programs:
            program.process.stdin.write(b"\n")
        self._wait_for_none(
            lambda: (f"{p.name} still writes" for p in self.programs if not p.finished()["idle"])
        )
        written = self._expect_delivery()

        for title, reader, items in self._readers():
            unwritten = set(items) - written[reader.writer]
            assert not unwritten, f"{title} got items that were not acknowledged: {unwritten}"

            repeated = [item for item, count in collections.Counter(items).items() if count > 1]
            assert reader.may_repeat or not repeated, f"{title} has repeated {repeated}"
        return sum(map(len, written.values()))

    def _readers(self):
        """Yields a title, the rules and the finished items of each reader, or group of readers."""
        finished = {program.name: program.finished() for program in self.programs}
        for role, reader in READERS.items():
            if reader.is_shared:
                yield role, reader, [item for each in finished.values() for item in each[role]]
            else:
                for name, each in finished.items():
                    yield f"{role} of {name}", reader, each[role]

    def _expect_delivery(self):
        """Waits until the readers have finished what is written now. Returns that, by writer."""
        finished = [program.finished() for program in self.programs]
        written = {role: {item for each in finished for item in each[role]} for role in WRITERS}

        def missing_items():
            for title, reader, items in self._readers():
                if missing := written[reader.writer] - set(items):
                    yield f"{title} lacks {len(missing)} items, such as {min(missing)}"

        self._wait_for_none(missing_items)
        return written

    def _wait_for_none(self, problems):
        try:
            waiting.wait_until(lambda: not any(problems()), TIMEOUT_S, interval=0.2)
        except TimeoutError:
            logs = [f"--- {p.name}:\n{p.log.read_text()[-2000:]}" for p in self.programs]
            raise TimeoutError("\n".join([*problems(), *logs])) from None


def main():
    with tempfile.TemporaryDirectory() as directory, Traffic(directory) as traffic:
        version = traffic.start("program")
        for command in sys.argv[1:]:
            subprocess.run(["bash", "-ec", command], check=True)
            traffic.expect_progress()
        print(f"libbus {version}: {traffic.finish()} items, and none was lost")


if __name__ == "__main__":
    main()
