# SPDX-License-Identifier: Apache-2.0
"""Reports which C code of the product the tests have run.

Runs in a build directory that was configured with --enable-coverage, and writes:

    report/directories.txt   the figures of each directory, which are printed too
    report/unreached.txt     the functions that never ran
    report/index.html        the sources, with a count for each line
"""

import collections
import glob
import pathlib
import shutil
import subprocess

SOURCE = pathlib.Path(__file__).resolve().parents[2]
REPORT = pathlib.Path("report")
PRODUCT = [SOURCE / name for name in ("bindings/python", "busd", "libbus", "tools")]

# Together, these files contain all of the product. Counts are merged by the name of the function,
# so they include the runs of test programs that link the same objects.
BINARIES = (
    ".libs/libbus.so",
    "bindings/python/.libs/_native.abi3.so",
    "busd/busd",
    "tools/busctl/busctl",
    "tools/demo/demo",
    "tools/forward/shmbus-forward",
    "tools/mosquitto/.libs/shmbus_mosquitto.so",
)

# The keys of the lcov format for the totals of a file: (reached, all).
COLUMNS = {"functions": ("FNH", "FNF"), "lines": ("LH", "LF"), "branches": ("BRH", "BRF")}


def real_binary(name):
    """Returns the program itself, if `name` is a wrapper script of libtool."""
    path = pathlib.Path(name)
    wrapped = path.parent / ".libs" / path.name
    return wrapped if wrapped.exists() else path


def llvm_cov(*arguments):
    """Runs llvm-cov on the product, and returns its output."""
    first, *others = map(real_binary, BINARIES)
    command = ["llvm-cov-22", *arguments, "-instr-profile=merged.profdata", first]
    command += [f"-object={other}" for other in others]
    return subprocess.check_output(command + PRODUCT, text=True)


def read_lcov(text):
    """Returns the totals by directory, and the number of calls by (file, function)."""
    totals = collections.defaultdict(collections.Counter)
    calls = collections.Counter()

    for line in text.splitlines():
        key, _, value = line.partition(":")
        if key == "SF":
            file = pathlib.Path(value).resolve().relative_to(SOURCE)
        elif key == "FNDA":
            # A static function is named UNIT:NAME, so one in a header appears for many units.
            count, name = value.split(",")
            calls[file, name.rpartition(":")[2]] += int(count)
        elif any(key in keys for keys in COLUMNS.values()):
            totals[str(file.parent)][key] += int(value)

    return totals, calls


def format_row(name, counts):
    row = f"{name:<32}"
    for reached, total in COLUMNS.values():
        percent = 100 * counts[reached] / counts[total] if counts[total] else 100
        row += f"{percent:8.1f} % of {counts[total]:6}"
    return row


def main():
    profiles = glob.glob("profiles/*.profraw")
    subprocess.check_call(["llvm-profdata-22", "merge", "-o", "merged.profdata", *profiles])

    shutil.rmtree(REPORT, ignore_errors=True)
    llvm_cov("show", "-format=html", "-show-instantiations=false", f"-output-dir={REPORT}")
    totals, calls = read_lcov(llvm_cov("export", "-format=lcov"))

    rows = [f"{'directory':<32}" + "".join(f"{title:>20}" for title in COLUMNS)]
    rows += [format_row(directory, totals[directory]) for directory in sorted(totals)]
    rows.append(format_row("total", sum(totals.values(), collections.Counter())))
    table = "\n".join(rows) + "\n"
    (REPORT / "directories.txt").write_text(table)

    unreached = sorted(f"{file}: {name}\n" for (file, name), count in calls.items() if count == 0)
    (REPORT / "unreached.txt").write_text("".join(unreached))

    print(table)
    print(f"{len(unreached)} functions never ran; see {REPORT.resolve()}/unreached.txt")


main()
