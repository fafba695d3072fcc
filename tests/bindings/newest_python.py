# SPDX-License-Identifier: Apache-2.0
"""Repeats the tests of the Python binding with the newest Python of conda-forge.

The package admits every later version, and one of them has changed how a program exits."""

import subprocess

import harness
import pytest
import toolchain

PYTHON = harness.BUILD / "tests/bindings/newest-python/envs/python/bin/python"
TESTS = harness.SOURCE / "bindings/python/tests"

pytestmark = [
    toolchain.UNSANITIZED,
    toolchain.NEEDS_PYTHON,
    pytest.mark.needs("the newest Python (from micromamba)", found=PYTHON.exists()),
]


@pytest.mark.parametrize(
    "name", sorted(str(p.relative_to(TESTS)) for p in TESTS.rglob("test_*.py"))
)
def test_file(name):
    """The cases of {name} pass with the newest Python."""
    command = PYTHON, harness.SOURCE / "tests/lib/run_pytest.py", TESTS / name
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 0, done.stdout
