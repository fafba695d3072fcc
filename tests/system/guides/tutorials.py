# SPDX-License-Identifier: Apache-2.0
"""Follows the README, and the tutorials that need only what `./quickstart check` installs."""

import sys

import harness
import pytest
import tutorial


def test_comparison():
    """A missing, different or additional line is a failure."""
    step = tutorial.Step(1, {}, shown="ready in 24.0 ms: ...\nlag  1\n")
    assert step.matches("ready in 3.5 ms: socket\nlag 1\n")

    for wrong in ("", "lag 2\n", "lag 1\nWARNING\n", "WARNING\nlag 1\n"):
        assert not step.matches(f"ready in 3.5 ms: socket\n{wrong}"), wrong


def test_all_are_covered():
    """Every tutorial has a test."""
    names = {path.stem for path in (harness.SOURCE / "docs/tutorials").glob("*.md")}
    assert names == {"first-steps", "camera", "shop"}, names  # the last by shop_tutorial.py


class TestWithPython:
    pytestmark = tutorial.NEEDS

    def test_readme(self):
        """The README."""
        stop, data = "kill %busd", "~/.local/state/shmbus"
        text = (harness.SOURCE / "README.md").read_text()
        assert f"`{stop}`" in text and f"`{data}`" in text, "the README has another clean-up"

        with tutorial.Reader() as reader:
            reader.follow("README.md")
            reader.type(f"{stop}; wait; rm -r {data}", "...\n... shutdown complete\n")
            reader.expect_clean()

    @pytest.mark.needs("kcat")
    def test_first_steps(self):
        """First steps."""
        tutorial.follow("first-steps")

    def test_camera(self):
        """The camera."""
        tutorial.follow("camera")

    def test_patterns(self):
        """The programs that explain the patterns."""
        _, programs = tutorial.parse((harness.SOURCE / "docs/concepts.md").read_text())
        commands = [[sys.executable, "-u", "-c", program] for program in programs]
        subscriber, publisher, *readers, server, caller, watcher = commands

        with harness.Bus() as bus:
            bus.start()
            package = harness.BUILD / "uninstalled/python"
            env = bus.environment(extra={"BUS_SOCKET": bus.socket, "PYTHONPATH": package})

            process = bus.spawn(subscriber, "subscriber", env=env)
            process.wait_for_line("waits for a topic")
            assert bus.run(*publisher, env=env).returncode == 0
            process.wait_for_line("^b'tea'$")

            for command in readers:
                bus.spawn(command, "reader", env=env).wait_for_line("^b'tea'$")

            process = bus.spawn(server, "server", env=env)
            process.until(lambda _: bus.run(*caller, env=env).stdout == "b'TEA'\n", "a reply")

            bus.spawn(watcher, "watcher", env=env).wait_for_line("^arm b'idle'$")
