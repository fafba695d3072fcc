#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Generates the tables and the plots of docs/performance.md, and the table of README.md, from
docs/performance.json.

run.py does this after it has measured. Run this program after a change to the presentation.
"""

import json
import math
import pathlib
import re
import statistics
import textwrap

import plots
from cases import BASELINE, MEMORY_VIA_BUSD, PRODUCTION
from cases import CASES, SCHEDULED, SUBJECTS, WITH_SERVER_CPU

DOCS = pathlib.Path(__file__).resolve().parents[3] / "docs"

BEHIND = "falls behind"
# A median delay above this is a backlog, which grows for as long as the run lasts.
BACKLOG_US = 20_000
# Runs on a virtual machine differ by about this factor, so a smaller difference is not a loss.
LOSS_FACTOR = 1.25

# The rows that the plots show, as their subjects and labels. The two plots have about the same
# number of bars, so that they fit side by side.
RATE_PANELS = (
    ("streams", "C, highest rate"),
    ("writes", "C, 10,000 at a time"),
    ("jobs", "Python, one worker"),
    ("calls", "C, one caller"),
    ("calls", "C, 16 callers"),
)
TIME_PANELS = (
    ("streams", "C, delay at 1,000/s"),
    ("streams", "C, delay at 20,000/s"),
    ("writes", "C, one write"),
    ("calls", "C, a call, one caller"),
    ("tables", "C, get"),
)

# The table of README.md: the text of each row, and its subject and label in docs/performance.md.
README_COLUMNS = "shmbus", PRODUCTION, "ZeroMQ", "Redis", "NATS"
README_ROWS = {
    "messages per second": ("streams", "C, highest rate"),
    "delay of a message, at 1,000 per second": ("streams", "C, delay at 1,000/s"),
    "a call each millisecond": ("calls", "C, a call each millisecond"),
    "calls without a pause, for which shmbus spins": ("calls", "C, a call, one caller"),
    "a write that waits for the disk": ("writes", "C, one write"),
    "the same, with three replicas": ("cluster", "C, a write from the leader's host"),
}


# ---- figures: a dictionary such as {"rate": 100}, or a text that says why there is none ----


def figures_of(case, cell):
    """Returns the medians of the runs. A run that fell behind counts as infinitely slow."""
    if not cell:
        return ""  # the column is newer than the results
    if "runs" not in cell:
        return cell.get("unsupported", "failed")

    metrics = [metric for _, show in labels_of(case) for metric in METRICS[show]]
    medians = {
        metric: statistics.median(run.get(metric, math.inf) for run in cell["runs"])
        for metric in metrics
    }
    return BEHIND if case.workload in SCHEDULED and medians["p50"] > BACKLOG_US else medians


def number(value):
    """Rounds to two significant digits; the runs differ by more than that."""
    if value == 0:
        return "0"
    rounded = float(f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 10 else f"{rounded:#.2g}"


def show_rate(figures):
    return figures if isinstance(figures, str) else f"{number(figures['rate'])}/s"


def show_times(figures):
    if isinstance(figures, str):
        return figures
    return f"{number(figures['p50'])} / {number(figures['p99'])} µs"


def show_cpu(figures):
    return figures if isinstance(figures, str) else f"{number(figures['cpu'])}%"


def show_server_cpu(figures):
    if isinstance(figures, str):
        return figures
    return f"{number(figures['server_cpu'])} µs" if math.isfinite(figures["server_cpu"]) else ""


def show_memory(figures):
    return figures if isinstance(figures, str) else f"{number(figures['memory'])} MiB"


def show_idle(figures):
    if isinstance(figures, str):
        return figures
    return f"{number(figures['wakeups'])}/s, {figures['idle_cpu']:.1f}%"


# The figures that each kind of row shows.
METRICS = {
    show_rate: ("rate",),
    show_times: ("p50", "p99"),
    show_cpu: ("cpu",),
    show_server_cpu: ("server_cpu",),
    show_memory: ("memory",),
    show_idle: ("wakeups", "idle_cpu"),
}
# The rows in which another system can be faster.
SPEEDS = show_rate, show_times, show_cpu, show_server_cpu


def labels_of(case):
    """Returns the label of each row of a case, and the function that shows its cells."""
    pairs = ((case.rate, show_rate), (case.times, show_times))
    if case.subject in WITH_SERVER_CPU:
        pairs += ((f"{case.rate or case.times}: CPU", show_server_cpu),)
    if case.workload == "device":
        pairs = (
            ("CPU of all processes", show_cpu),
            (case.times, show_times),
            ("shared memory", show_memory),
            ("idle: wake-ups, CPU", show_idle),
        )
    return [(f"{case.language}, {label}", show) for label, show in pairs if label]


def describe_run(case, run):
    figures = figures_of(case, {"runs": [run]})
    return ", ".join(show(figures) for _, show in labels_of(case))


def rows_of(data):
    """Returns {(subject, label): (a function of METRICS, {column: figures})}."""
    rows = {}
    for case in CASES:
        if cells := data["results"].get(case.name):
            columns = {each.name: figures_of(case, cells.get(each.name)) for each in case.columns}
            for label, show in labels_of(case):
                rows[case.subject, label] = show, columns
    return rows


# ---- the generated parts of the page ----


def markdown_table(names, lines):
    lines = [["", *names], ["---"] * (len(names) + 1), *lines]
    return "\n".join("|" + "".join(f" {cell} |" if cell else " |" for cell in row) for row in lines)


def render_table(rows, subject):
    rows = {label: row for (of, label), row in rows.items() if of == subject}
    if not rows:
        return "Not measured."

    # The row with the most systems determines their order, but shmbus comes first.
    widest_first = sorted((columns for _, columns in rows.values()), key=len, reverse=True)
    names = list(dict.fromkeys(name for columns in widest_first for name in columns))
    names.sort(key=lambda name: not name.startswith("shmbus"))

    lines = [
        [label, *(show(columns.get(name, "")) + mark(show, columns, name) for name in names)]
        for label, (show, columns) in rows.items()
    ]
    return markdown_table(names, lines)


def show_one_figure(show, figures):
    """Returns a row's rate or median time. The README leaves the p99 to performance.md."""
    if isinstance(figures, str):
        return figures if figures in (BEHIND, "failed") else "not measured"
    return number(figures["rate"]) if show is show_rate else f"{number(figures['p50'])} µs"


def render_readme(rows):
    lines = []
    for text, key in README_ROWS.items():
        show, columns = rows.get(key, (show_rate, {}))
        cells = {name: show_one_figure(show, figures) for name, figures in columns.items()}
        # ZeroMQ stores nothing, so it stands beside a memory topic.
        cells["shmbus"] = cells.get("shmbus, memory", cells.get("shmbus", ""))
        cells["NATS"] = cells.get("NATS, with a flush", cells.get("NATS", ""))
        lines.append([text, *(cells.get(name, "") for name in README_COLUMNS)])
    return markdown_table(README_COLUMNS, lines)


def best_rival(columns, our_column, metric):
    """Returns the other system that beats a column of shmbus by the most, or None."""

    def cost(figures):
        if figures == BEHIND:
            return math.inf
        if isinstance(figures, str):
            return None
        return 1 / figures[metric] if metric == "rate" else figures[metric]

    ours = cost(columns.get(our_column, ""))
    rivals = [
        (cost(figures), name)
        for name, figures in columns.items()
        if not name.startswith("shmbus") and name != BASELINE and cost(figures) is not None
    ]
    if ours is not None and rivals and min(rivals)[0] * LOSS_FACTOR < ours:
        return min(rivals)[1]
    return None


def mark(show, columns, name):
    """Returns a dagger for a cell of shmbus that another system beats in one of its figures."""
    metrics = METRICS[show] if show in SPEEDS and name.startswith("shmbus") else ()
    return " †" if any(best_rival(columns, name, metric) for metric in metrics) else ""


def render_summary(data):
    versions = data["versions"]
    names = "ZeroMQ", "Redis", "NATS", "dbus-broker"
    peers = ", ".join(f"{name} {versions[name]}" for name in names)
    conditions = (
        f"Measured on {data['date']} at commit {data['commit']}, with {data['cpus']} CPUs "
        f"({data['processor']}) for all clients and servers, {data['system']}, Linux "
        f"{data['kernel']} and {data['file_system']}; beside {peers} and RQ {versions['RQ']}. Each "
        f"figure is the median of {data['rounds']} runs, which are all in "
        "[performance.json](performance.json)."
    )
    for update in data.get("updates", []):
        conditions += (
            " In some cases, which it lists under `updates`, all systems were measured on "
            f"{update['date']} at commit {update['commit']}, with {update['cpus']} CPUs "
            f"({update['processor']}), NATS {update['versions']['NATS']} and "
            f"{update['rounds']} runs."
        )
    return (
        "![Bars of the rates of each system; the tables have the figures](rates.svg)\n"
        "![The p50 and the p99 of each system; the tables have the figures](latency.svg)\n\n"
        + textwrap.fill(conditions, 100, break_on_hyphens=False)
    )


def panels_of(rows, keys):
    def bars_of(columns):
        """Omits the columns without results, and one whose name is too long for a plot."""
        return {name: each for name, each in columns.items() if each and name != MEMORY_VIA_BUSD}

    return [
        (f"{SUBJECTS[subject]}: {label}", bars_of(rows[subject, label][1]))
        for subject, label in keys
        if (subject, label) in rows
    ]


def with_parts(path, parts):
    """Returns a document in which the generated parts are replaced."""
    page = path.read_text("utf-8")
    for name, text in parts.items():
        begin, end = f"<!-- Generated by ./quickstart bench: {name} -->", "<!-- End -->"
        before, _, after = re.match(f"(.*{begin})(.*?)({end}.*)", page, re.DOTALL).groups()
        page = f"{before}\n\n{text}\n\n{after}"
    return page


def write(directory):
    """Reads performance.json in `directory`, and writes the pages and the plots there."""
    data = json.loads((directory / "performance.json").read_text())
    rows = rows_of(data)
    parts = {subject: render_table(rows, subject) for subject in SUBJECTS}
    parts["summary"] = render_summary(data)

    readme = with_parts(DOCS / "../README.md", {"comparison": render_readme(rows)})
    files = {
        "../README.md" if directory == DOCS else "README.md": readme,
        "performance.md": with_parts(DOCS / "performance.md", parts),
        "rates.svg": plots.draw_rates(panels_of(rows, RATE_PANELS), show_rate),
        "latency.svg": plots.draw_times(panels_of(rows, TIME_PANELS), show_times),
    }
    for name, content in files.items():
        (directory / name).write_text(content, "utf-8")


if __name__ == "__main__":
    write(DOCS)
