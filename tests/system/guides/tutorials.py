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
    """The tutorial of every example has a test."""
    names = {path.parent.name for path in harness.SOURCE.glob("examples/*/README.md")}
    assert names == {"camera", "shop"}, names  # the last by shop_tutorial.py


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
        tutorial.follow("docs/first-steps.md")

    def test_camera(self):
        """The camera."""
        tutorial.follow("examples/camera/README.md")

    def test_concepts(self):
        """The program that explains a consumer group."""
        _, [program] = tutorial.parse((harness.SOURCE / "docs/concepts.md").read_text())

        with harness.Bus() as bus:
            bus.start()
            bus.busctl("topic", "create", "orders")
            bus.busctl("produce", "orders", stdin="tea\n")

            package = harness.BUILD / "uninstalled/python"
            env = bus.environment(extra={"BUS_SOCKET": bus.socket, "PYTHONPATH": package})
            member = bus.spawn([sys.executable, "-u", "-c", program], "member", env=env)
            member.wait_for_line("^b'tea'$")
