# SPDX-License-Identifier: Apache-2.0
"""The plug-in with which pytest runs the Python tests. It provides:

- the fixture `bus`, and the markers that tests/pytest.ini lists;
- a line for each case, "ok - SENTENCE" or "not ok - SENTENCE", which driver.sh counts. The sentence
  is the first paragraph of the case's docstring;
- for a case that fails, the end of the log of each busd, and the command that repeats the case."""

import functools
import inspect
import os
import re
import shlex
import shutil
import subprocess
import sys
import unittest

import pytest

# Failed assertions in these modules show their values too, as they do in a test's own file.
pytest.register_assert_rewrite(
    *(
        name.removesuffix(".py")
        for directory in os.environ["PYTHONPATH"].split(":")
        for name in os.listdir(directory)
        if name.removesuffix(".py") not in sys.modules
    ),
    "support",
    "wire_client",
)

import harness  # noqa: E402
import post_mortem  # noqa: E402

# These variables of the tests do not affect what a case does.
RUNNER_VARIABLES = "SHMBUS_CACHE", "SHMBUS_CHECK", "SHMBUS_JOBS", "SHMBUS_TEST_LIMIT_S"


@pytest.fixture
def bus():
    """A bus of the case's own, which has not started yet. A file whose cases share a running bus
    defines a fixture of the same name, with scope="module"."""
    with harness.Bus() as new_bus:
        yield new_bus


def sentence(item):
    """Returns what a case states. Its docstring may contain parameters as {name}. If it does not
    contain all, their id follows, so that no two cases have the same sentence."""
    # The methods of the binding's test classes have their sentence as their name.
    if item.cls and issubclass(item.cls, unittest.TestCase):
        return f"{item.cls.__name__}: {item.name.removeprefix('test_').replace('_', ' ')}"

    paragraph = (inspect.getdoc(item.obj) or "").partition("\n\n")[0]
    text = " ".join(paragraph.split()).removesuffix(".")
    if not text:
        return item.nodeid.partition("::")[2]

    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    if any(f"{{{name}}}" not in text for name in parameters):
        text += f" [{item.callspec.id}]"
    for name, value in parameters.items():
        text = text.replace(f"{{{name}}}", str(value))
    return text


def repeat_command(item):
    """Returns the command that runs only this case, with the same seed and number of rounds."""
    variables = {
        name: value
        for name, value in os.environ.items()
        if name.startswith("SHMBUS_") and name not in RUNNER_VARIABLES
    }
    if hasattr(item.module, "SEED"):
        variables["SHMBUS_SEED"] = str(item.module.SEED)

    assignments = [f"{name}={shlex.quote(value)}" for name, value in sorted(variables.items())]
    case = f"{os.path.relpath(item.path, harness.SOURCE)}::{item.nodeid.partition('::')[2]}"
    return " ".join([*assignments, "tests/run", shlex.quote(case)])


# ---- what a case needs ---------------------------------------------------------------------------


MIN_VERSIONS = {"cmake": (4, 4), "node": (26, 0)}


@functools.cache
def version_of(program):
    """Returns the major and the minor version of a program."""
    output = subprocess.check_output([program, "--version"], text=True)
    return tuple(map(int, re.search(r"(\d+)\.(\d+)", output).groups()))


def skip_reason(item):
    """Returns why this machine or this build cannot run a case, or None."""
    unsanitized = item.get_closest_marker("unsanitized")
    if unsanitized and harness.SANITIZED:
        return unsanitized.args[0] if unsanitized.args else "a sanitizer interferes"

    missing = []
    for marker in item.iter_markers("needs"):
        for name in marker.args:
            if not marker.kwargs.get("found", shutil.which(name)):
                missing.append(name)
            elif name in MIN_VERSIONS and version_of(name) < MIN_VERSIONS[name]:
                missing.append("%s %d.%d" % (name, *MIN_VERSIONS[name]))
    if missing:
        return harness.not_installed(" and ".join(missing))

    if item.get_closest_marker("root") and os.geteuid() != 0:
        return "it requires root"
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if reason := skip_reason(item):
        pytest.skip(reason)
    harness.is_delayed = harness.DELAY and not item.get_closest_marker("undelayed")


# ---- which cases run -----------------------------------------------------------------------------


class Selection:
    """Adds to the selected cases the earlier steps that they depend on. In a run without direct
    access, removes the cases that need it."""

    def __init__(self, config):
        if len(config.args) > 1:
            raise pytest.UsageError("name one file or case; select several cases with -k")

        # For FILE::CASE, pytest would collect only that case, and the steps would be unknown.
        path, _, self.case = config.args[0].partition("::")
        config.args[0] = path
        self.is_whole = True

    def is_named(self, item):
        name = item.nodeid.partition("::")[2]
        return name == self.case or name.startswith((f"{self.case}[", f"{self.case}::"))

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items):
        collected = list(items)
        for item in items:
            item.extra_keyword_matches.add(sentence(item))
        if self.case:
            items[:] = filter(self.is_named, items)

        yield  # pytest applies -k, -m and --lf

        selected = set(items)
        steps = [item for item in collected if item.get_closest_marker("step")]
        while steps and steps[-1] not in selected:
            steps.pop()
        selected.update(steps)
        if not harness.DIRECT:
            selected = {item for item in selected if not item.get_closest_marker("direct")}

        # pytest would also sort the cases by their fixtures, but steps must keep their order.
        items[:] = [item for item in collected if item in selected]
        self.is_whole = len(items) == len(collected)


@pytest.fixture
def whole_file(request):
    """Is true if all cases of the file run. For a case that checks what the others have covered."""
    return request.config.pluginmanager.get_plugin("selection").is_whole


# ---- reports -------------------------------------------------------------------------------------


class Reporter:
    """Prints the result of each case when it ends, and finally their number."""

    def __init__(self):
        self.count = 0
        self.running = None  # the case that has started last

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item):
        self.running = item

    def print_result(self, line):
        self.count += 1
        print(line, flush=True)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = (yield).get_result()
        name = sentence(item)

        if report.skipped:
            reason = report.longrepr[2].removeprefix("Skipped: ")
            self.print_result(f"ok - {name} # SKIP {reason}")
        elif report.failed:
            phase = "" if report.when == "call" else f" (in its {report.when})"
            self.print_result(f"not ok - {name}{phase}")
            self.explain(item, report)
        elif report.when == "call":
            self.print_result(f"ok - {name}")

        harness.remove_abandoned_buses()

    def explain(self, item, report):
        """pytest prints the report when the file has ended. The comments are for the summary."""
        crash = getattr(report.longrepr, "reprcrash", None)
        if crash:
            place = f"{os.path.basename(crash.path)}:{crash.lineno}"
            print(f"# {place}: {crash.message.splitlines()[0]}")

        for failed_bus in harness.buses_in_use():
            failed_bus.is_kept = True
            for line in post_mortem.crashes(failed_bus):
                print(f"# {line}")
            report.sections.append((f"{failed_bus}", post_mortem.describe(failed_bus)))

        print(f"# to repeat this case: {repeat_command(item)}", flush=True)
        report.sections.append(("to repeat this case", repeat_command(item)))

    def pytest_report_teststatus(self, report):
        """Omits pytest's dots, since each case has a line."""
        if report.when == "call" or not report.passed:
            is_error = report.failed and report.when != "call"
            return "error" if is_error else report.outcome, "", ""
        return None

    def pytest_keyboard_interrupt(self):
        """At the time limit, the test receives SIGINT. The logs often show what it waited for."""
        if self.running:
            print(f"\nnot ok - {sentence(self.running)}\n# it was interrupted")
            print(f"# to repeat this case: {repeat_command(self.running)}", flush=True)
        for waiting_bus in harness.buses_in_use():
            print(f"---- {waiting_bus}\n{post_mortem.describe(waiting_bus)}", flush=True)
        harness.remove_abandoned_buses()

    def pytest_terminal_summary(self, terminalreporter, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            terminalreporter.write_line("no case is selected; --collect-only lists the cases")
        elif exitstatus != pytest.ExitCode.INTERRUPTED and self.count:
            terminalreporter.write_line(f"1..{self.count}")


@pytest.fixture
def report_case(request):
    """Returns a function report_case(name, passed), for a case that runs the tests of another
    language, so that each of those is counted. The case must still fail if one of them does."""
    reporter = request.config.pluginmanager.get_plugin("reporter")
    return lambda name, passed: reporter.print_result(f"{'ok' if passed else 'not ok'} - {name}")


@pytest.hookimpl(trylast=True)
def pytest_configure(config):
    # Some tests run pytest themselves, as a user would.
    os.environ.pop("PYTEST_DISABLE_PLUGIN_AUTOLOAD", None)
    config.pluginmanager.register(Selection(config), "selection")
    config.pluginmanager.register(Reporter(), "reporter")
