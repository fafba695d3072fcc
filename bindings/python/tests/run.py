# SPDX-License-Identifier: Apache-2.0
"""Runs the unittest cases of this directory, and reports them to `make check`.

An argument is a pattern that selects cases by name."""

import faulthandler
import importlib.util
import os
import re
import sys
import unittest

import tap

SYSTEM_PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for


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


def main():
    if os.environ.get("HAVE_PYTHON_BINDING") == "no" or os.environ.get("SANITIZED") == "yes":
        print("the Python binding is disabled, or built with a sanitizer that Python lacks")
        sys.exit(77)
    # The module has the stable ABI, so it need not run in the interpreter that it was built for.
    if not importlib.util.find_spec("numpy") and os.path.exists(SYSTEM_PYTHON):
        if not os.path.samefile(sys.executable, SYSTEM_PYTHON):
            os.execv(SYSTEM_PYTHON, [SYSTEM_PYTHON, *sys.argv])
    faulthandler.enable()
    pattern = sys.argv[1] if len(sys.argv) > 1 else ""
    found = cases(unittest.defaultTestLoader.discover(os.path.dirname(__file__)))
    unittest.TestSuite(case for case in found if re.search(pattern, case.id())).run(TapResult())
    tap.done()


main()
