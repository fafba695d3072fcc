# SPDX-License-Identifier: Apache-2.0
"""Runs one file of Python tests with pytest, in an interpreter that can run it.

    run_pytest.py FILE[::CASE] [OPTION...]

`make check` and tests/run call it in the build directory, with the environment of the tests."""

import importlib.util
import os
import pathlib
import shutil
import subprocess
import sys

SOURCE = pathlib.Path(os.environ["top_srcdir"])
BUILD = pathlib.Path(os.environ["top_builddir"])
SYSTEM_PYTHON = "/usr/bin/python3"  # the interpreter that the system's packages are installed for
MODULES = "numpy", "pytest"  # two of those packages
SKIPPED = 77  # the exit status for driver.sh

# The sanitizer's runtime must be loaded first. LD_PRELOAD would also reach busd, which has its own.
SANITIZED_PYTHON = """
#include <Python.h>
int __lsan_is_turned_off(void) { return 1; } /* Python does not free everything at its exit */
int main(int argc, char **argv) { return Py_BytesMain(argc, argv); }
"""


def use_sanitized_python():
    """Links the interpreter with the sanitizer of this build, and starts again in it."""
    program = BUILD / "bindings/python/sanitized-python"
    if sys.executable == str(program):
        return

    # Another test may be running the program, or linking it too.
    linked = f"{program}.{os.getpid()}"
    flags = f"$MODE_CFLAGS $({SYSTEM_PYTHON}-config --includes --ldflags --embed)"
    command = ["sh", "-c", f'$CC -o "$0" -x c - {flags}', linked]
    subprocess.run(command, input=SANITIZED_PYTHON, text=True, check=True)
    os.replace(linked, program)
    os.execve(program, [program, *sys.argv], {**os.environ, "PYTHONMALLOC": "malloc"})


def use_python_with_pytest():
    """The first Python in PATH is often a private one, which lacks the system's packages. The
    binding has the stable ABI, so it need not run in the interpreter that it was built for."""
    if all(map(importlib.util.find_spec, MODULES)):
        return
    if os.path.exists(SYSTEM_PYTHON) and sys.executable != SYSTEM_PYTHON:
        os.execv(SYSTEM_PYTHON, [SYSTEM_PYTHON, *sys.argv])
    if not importlib.util.find_spec("pytest"):
        sys.exit(f"the tests need pytest for {sys.executable}; ./quickstart check installs it")


def is_new(name):
    """Returns true if git shows that the last release did not have this file."""
    release = (SOURCE / "tests/lib/last_release").read_text().strip()
    if not shutil.which("git") or not (SOURCE / ".git").exists():
        return False
    command = ["git", "-c", "safe.directory=*", "-C", SOURCE, "ls-tree", release, "--", name]
    listed = subprocess.run(command, capture_output=True, check=False)
    return listed.returncode == 0 and not listed.stdout


def main():
    test, *options = sys.argv[1:]
    name = os.path.relpath(os.path.realpath(test.partition("::")[0]), SOURCE.resolve())

    loads_binding = name.startswith("bindings/")
    if loads_binding and os.environ["HAVE_PYTHON_BINDING"] == "no":
        print("the Python binding is disabled")
        return SKIPPED

    if loads_binding and os.environ["SANITIZED"] == "yes":
        use_sanitized_python()
    else:
        use_python_with_pytest()

    # CI runs new files with the delay of harness.py. The builds with sanitizers lack its shim.
    is_ci = os.environ.get("SHMBUS_CHECK") == "whole"
    if is_ci and os.environ["SANITIZED"] == "no" and is_new(name):
        os.environ.setdefault("SHMBUS_DELAY", "yes")

    import pytest

    # pytest rewrites the assertions of each module, which is slow without a cache of bytecode.
    sys.pycache_prefix = str(BUILD / "tests/pytest-cache/bytecode")
    sys.dont_write_bytecode = False

    # Other plug-ins on this machine must not change the tests. Each file has its own cache for
    # --lf, because files run at the same time.
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    cache = BUILD / "tests/pytest-cache" / name.replace("/", "-")
    setup = ["-c", SOURCE / "tests/pytest.ini", "--rootdir", SOURCE, "-o", f"cache_dir={cache}"]
    return pytest.main([*map(str, setup), test, *options])


if __name__ == "__main__":
    sys.exit(main())
