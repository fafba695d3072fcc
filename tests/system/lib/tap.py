# SPDX-License-Identifier: Apache-2.0
"""Reports the cases of a system test in the TAP lines that tests/lib/driver.sh counts.

When a test is run by hand, its argument is a pattern that selects cases by name."""

import re
import shutil
import sys
import traceback

_reported = 0
_failed = 0


def case(name, passed, detail=None):
    """Reports one case. `detail` is printed if it failed."""
    global _reported, _failed
    _reported += 1
    print(("ok - " if passed else "not ok - ") + name, flush=True)
    if not passed:
        _failed += 1
        print(f"# {detail}", flush=True)


class Skip(Exception):
    """Raised, with the reason, by a case that cannot run on this machine."""


def skip(name, why):
    """Reports a case that cannot run on this machine."""
    case(f"{name} # SKIP {why}", True)


def missing_dependency(name, what):
    """Skips a case that needs something that `./quickstart check all` installs."""
    skip(name, f"{what} is not installed; run ./quickstart check all to install it")


def run(name, function, *arguments, needs=()):
    """Runs a case. It passes if the function returns, and fails on any exception other than
    Skip. `needs` lists the third-party programs that it requires."""
    if len(sys.argv) > 1 and not re.search(sys.argv[1], name):
        return

    missing = [program for program in needs if not shutil.which(program)]
    if missing:
        missing_dependency(name, " and ".join(missing))
        return

    try:
        function(*arguments)
    except Skip as why:
        skip(name, why)
    except Exception:  # one failure must not stop the remaining cases
        case(name, False, traceback.format_exc().replace("\n", "\n# "))
    else:
        case(name, True)


def done():
    """Prints the plan, and exits with the status that the driver expects."""
    print(f"1..{_reported}", flush=True)
    sys.exit(1 if _failed else 0)
