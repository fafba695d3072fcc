# SPDX-License-Identifier: Apache-2.0
"""Runs the unittest cases of this directory, and reports them to `make check`.

An argument is a pattern that selects cases by name."""

import faulthandler
import importlib.util
import os
import re
import subprocess
import sys
import unittest

import tap

SYSTEM_PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
MODULES = "numpy", "pytest"  # two of those packages

# The sanitizer's runtime must be loaded first. LD_PRELOAD would also reach busd, which has its own.
SANITIZED_PYTHON = """
#include <Python.h>
int __lsan_is_turned_off(void) { return 1; } /* Python does not free everything at its exit */
int main(int argc, char **argv) { return Py_BytesMain(argc, argv); }
"""


class TapResult(unittest.TestResult):
    def addSuccess(self, test):
        tap.case(test.id(), True)

    def addFailure(self, test, err):
        tap.case(test.id(), False, self._exc_info_to_string(err, test).replace("\n", "\n# "))

    addError = addFailure

    def addSubTest(self, test, subtest, err):
        if err:
            self.addFailure(subtest, err)

    def addSkip(self, test, reason):
        if reason.startswith("needs "):
            tap.missing_dependency(test.id(), reason.removeprefix("needs "))
        else:
            tap.skip(test.id(), reason)


def cases(suite):
    for item in suite:
        yield from cases(item) if isinstance(item, unittest.TestSuite) else [item]


def use_sanitized_python():
    """Links the interpreter with the sanitizer of this build, and restarts the tests in it."""
    program = os.path.join(os.environ["top_builddir"], "bindings/python/sanitized-python")
    if sys.executable == program:
        return
    flags = f"$MODE_CFLAGS $({SYSTEM_PYTHON}-config --includes --ldflags --embed)"
    command = ["sh", "-c", f'$CC -o "$0" -x c - {flags}', program]
    subprocess.run(command, input=SANITIZED_PYTHON, text=True, check=True)
    os.execve(program, [program, *sys.argv], {**os.environ, "PYTHONMALLOC": "malloc"})


def main():
    if os.environ.get("HAVE_PYTHON_BINDING") == "no":
        print("the Python binding is disabled")
        sys.exit(77)
    # The module has the stable ABI, so it need not run in the interpreter that it was built for.
    if os.environ.get("SANITIZED") == "yes":
        use_sanitized_python()
    elif not all(map(importlib.util.find_spec, MODULES)) and os.path.exists(SYSTEM_PYTHON):
        if not os.path.samefile(sys.executable, SYSTEM_PYTHON):
            os.execv(SYSTEM_PYTHON, [SYSTEM_PYTHON, *sys.argv])
    faulthandler.enable()
    pattern = sys.argv[1] if len(sys.argv) > 1 else ""
    found = cases(unittest.defaultTestLoader.discover(os.path.dirname(__file__)))
    unittest.TestSuite(case for case in found if re.search(pattern, case.id())).run(TapResult())
    tap.done()


main()
