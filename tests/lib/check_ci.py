# SPDX-License-Identifier: Apache-2.0
"""Tests what CI keeps from one run to the next, and that a build tests its own programs."""

import os
import shutil
import subprocess

import harness
import pytest

# The linter prints the files that it gets, and fails if one contains "bad". EDIT runs before that.
LINT = """
. "$LIBRARY"
linter() { echo "checks $*"; eval "$EDIT"; ! grep -q bad "$@"; }
lint_changed "$CONFIGURATION" sha256sum linter a b
"""


def run(*command, stdin=None, **variables):
    env = {**os.environ, "MAKEFLAGS": "", **{name: str(v) for name, v in variables.items()}}
    return subprocess.run(
        command, input=stdin, env=env, capture_output=True, text=True, check=False
    )


@pytest.fixture
def tree(tmp_path):
    """A source tree with only the file that the lints' library reads."""
    top = tmp_path / "top"
    (top / "tests/lib").mkdir(parents=True)
    shutil.copy(harness.SOURCE / "tests/lib/last_release", top / "tests/lib")
    return top


def test_linter_skips_what_it_has_passed(tree):
    """A linter skips a file only if it has passed that text, with that script and configuration."""
    script, library = tree / "lint.sh", harness.SOURCE / "tests/lint/files.sh"

    def lint(configuration="", cache=tree.parent / "cache", edit=""):
        variables = {"LIBRARY": library, "CONFIGURATION": configuration, "SHMBUS_CACHE": cache}
        done = run("bash", script, top_srcdir=tree, EDIT=edit, **variables)
        return done.returncode, done.stdout.partition("checks")[2].split()

    script.write_text(LINT)
    (tree / "a").write_text("good")
    (tree / "b").write_text("good")
    assert lint() == (0, ["a", "b"])
    assert lint() == (0, [])

    (tree / "b").write_text("bad")
    assert lint() == lint() == (1, ["b"])
    assert lint(edit="echo corrected >b") == (0, ["b"])
    (tree / "b").write_text("bad")
    assert lint() == (1, ["b"])
    (tree / "b").write_text("corrected")
    assert lint() == (0, ["b"])

    assert lint(configuration="stricter") == (0, ["a", "b"])
    assert lint(cache="") == lint(cache="") == (0, ["a", "b"])
    script.write_text(LINT + "# changed\n")
    assert lint() == (0, ["a", "b"])


def test_times_are_kept(tmp_path):
    """The ten most costly tests are printed, each beside the time of its last run."""

    def report(**seconds):
        for name, value in seconds.items():
            (tmp_path / f"{name}.trs").write_text(f":seconds: 1000 {value}\n")
        files = "".join(f"{tmp_path}/{name}.trs\n" for name in seconds)
        script = harness.SOURCE / "tests/lib/cpu_times.sh"
        done = run("bash", script, tmp_path / "cache/times", stdin=files)
        assert done.returncode == 0, done
        return [line.replace(f"{tmp_path}/", "").split() for line in done.stdout.splitlines()[1:]]

    first = report(**{f"t{n}": n for n in range(12)})
    assert first == [[str(n), "-", f"t{n}"] for n in range(11, 1, -1)]
    assert report(t0=30, t11=5) == [["30", "0", "t0"], ["5", "11", "t11"]]
    assert report(t0=1, t1=2) == [["2", "1", "t1"], ["1", "30", "t0"]]


def test_copy_of_build_is_rejected(tmp_path):
    """tests/run rejects a copy of a build directory, and says why."""
    # Without the rules for configure's files and the dependencies, the Makefile is enough.
    makefile = (harness.BUILD / "Makefile").read_text().splitlines(keepends=True)
    lines = [line for line in makefile if not line.startswith("include ")]
    (tmp_path / "Makefile").write_text("".join(lines).replace("\nMakefile: ", "\nunused: "))

    done = run(harness.SOURCE / "tests/run", "tests/lint/banned.sh", SHMBUS_BUILD=tmp_path)
    assert done.returncode == 2 and f"is a copy of {harness.BUILD}" in done.stderr, done
