# SPDX-License-Identifier: Apache-2.0
"""Tests `make install`: the installed files, third-party programs that use them, the names of
the tool, and `make uninstall`."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import uuid

import forwarding
import harness
import pytest

SYSTEMD_FILES = (
    "usr/bin/busctl",
    "usr/share/bash-completion/completions/busctl",
    "usr/share/fish/vendor_completions.d/busctl.fish",
    "usr/share/man/man1/busctl.1",
    "usr/share/zsh/site-functions/_busctl",
)
PAGES = (
    "man1/busctl.1",
    "man1/shmbusctl.1",
    "man3/libbus.3",
    "man5/busd.conf.5",
    "man5/shmbus-definitions.5",
    "man7/shmbus-format.7",
    "man7/shmbus-kafka.7",
    "man7/shmbus-metrics.7",
    "man8/busd.8",
)
WARNINGS = ("-Wall", "-Wextra", "-Werror", "-pedantic")

directory = pathlib.Path(tempfile.gettempdir(), f"shmbus-installed-{uuid.uuid4().hex[:8]}")
build = directory / "1/2/3/build"
root = directory / "root"

pytestmark = [
    pytest.mark.unsanitized("third-party programs are built without a sanitizer"),
    pytest.mark.needs("pkg-config"),
    pytest.mark.step,
]


def without_tests(path, names):
    """Returns the names to omit from the copy of the build directory. make needs the tests'
    .deps."""
    below = pathlib.Path(path).relative_to(harness.BUILD).parts
    if not below:
        return [name for name in names if name in ("asan", "tsan", ".git", "autom4te.cache")]
    if below[0] != "tests" or ".deps" in below:
        return []
    here = pathlib.Path(path)
    return [name for name in names if name != ".deps" and not (here / name).is_dir()]


def remove_modules():
    """Makes make link the Python module again: libtool records its build and install paths."""
    for library in build.glob("bindings/*/*.la"):
        library.unlink()


def copy_build_directory():
    """Copies the build directory, which other tests are using, and keeps its path to the sources
    valid."""
    shutil.copytree(harness.BUILD, build, symlinks=True, ignore=without_tests)
    remove_modules()
    makefile = (build / "Makefile").read_text()
    where = re.search(r"(?m)^srcdir = (.*)$", makefile)[1]

    # ccache makes the paths in the dependency files relative, even if srcdir is not.
    if harness.BUILD.is_relative_to(where):
        where = os.path.relpath(where, harness.BUILD)

    srcdir = pathlib.Path(os.path.normpath(build / where))
    if srcdir == build or os.path.isabs(where):
        return
    if not srcdir.exists():
        srcdir.parent.mkdir(parents=True, exist_ok=True)
        srcdir.symlink_to(harness.SOURCE)
        return
    for path in harness.SOURCE.iterdir():
        if not (srcdir / path.name).exists():
            (srcdir / path.name).symlink_to(path)


@pytest.fixture(scope="module", autouse=True)
def private_build():
    directory.mkdir(0o700)
    try:
        copy_build_directory()
        yield
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def run(*arguments, env=None):
    done = subprocess.run(
        [str(a) for a in arguments],
        capture_output=True,
        text=True,
        env=env,
        timeout=10 * harness.TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done
    return done.stdout


def make(*arguments):
    # Do not use the jobserver of the enclosing make.
    env = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "MFLAGS")}
    run("make", "-C", build, *arguments, f"DESTDIR={root}", env=env)


def installed_file(name):
    """Returns the installed file with this name."""
    found = [path for path in root.rglob(name) if not path.is_dir()]
    assert len(found) == 1, (name, found)
    return found[0]


def files():
    return sorted(str(path.relative_to(root)) for path in root.rglob("*") if not path.is_dir())


def environment():
    env = dict(os.environ)
    env["PKG_CONFIG_PATH"] = str(installed_file("libbus.pc").parent)
    env["PKG_CONFIG_SYSROOT_DIR"] = str(root)
    env["LD_LIBRARY_PATH"] = str(installed_file("libbus.so").parent)
    return env


def test_installs_everything():
    """Install: programs, library, headers and manual pages."""
    make("install")
    for page in PAGES:
        assert installed_file(page.split("/")[1]).match(f"man/{page}"), files()
    monitoring = "shmbus/rules.yml", "shmbus/dashboard.json"
    for name in ("bin/busctl", "bin/shmbusctl", "sbin/busd", "lib/libbus.so", *monitoring):
        assert any(path.endswith(name) for path in files()), (name, files())
    headers = {path.name for path in (harness.SOURCE / "libbus/bus").iterdir()}
    assert {path.name for path in installed_file("bus.h").parent.iterdir()} == headers


@pytest.mark.needs("the Python binding", found=os.environ["HAVE_PYTHON_BINDING"] == "yes")
def test_bytecode():
    """The Python package has its bytecode, in the build and in the installation."""
    for package in harness.BUILD / "bindings/python/shmbus", installed_file("py.typed").parent:
        sources = list(package.rglob("*.py"))
        missing = [s for s in sources if not list(s.parent.glob(f"__pycache__/{s.stem}.*.pyc"))]
        assert sources and not missing, missing


def assert_starts_offline(unit):
    """Checks that a unit waits only for units that start without a network and a time server."""
    lines = re.findall(r"(?m)^(?:After|Wants|Requires|Requisite|BindsTo)=(.*)", unit)
    allowed = {"local-fs.target", "network.target", "modprobe@tls.service", "shmbus.service"}
    assert lines and set(" ".join(lines).split()) <= allowed, lines


def test_unit_and_completion():
    """Install: systemd unit and completions."""
    unit = installed_file("shmbus.service").read_text()
    assert re.search(r"ExecStart=\S*/sbin/busd\b", unit), unit
    for when in "Wants", "After":  # a service without capabilities cannot autoload the module
        assert re.search(rf"^{when}=.*\bmodprobe@tls\.service", unit, re.M), unit
    assert_starts_offline(unit)
    assert re.search(r"^ExecStart=.* --system\b", unit, re.M), unit
    for line in "Restart=on-failure", "StartLimitIntervalSec=0", "RestartPreventExitStatus=2 78":
        assert line in unit.splitlines(), line
    created = re.findall(r"^[ug] (\S+)", installed_file("shmbus.conf").read_text(), re.M)
    assert created == ["shmbus", "shmbus-direct", "shmbus-admin", "shmbus-monitor"], created
    # Without netlink, all local Kafka clients would have one allowance of the connections.
    families = re.search(r"^RestrictAddressFamilies=(.*)$", unit, re.M)[1].split()
    assert sorted(families) == ["AF_INET", "AF_INET6", "AF_NETLINK", "AF_UNIX"], families
    for name in "completions/busctl", "completions/shmbusctl":
        run("bash", "-n", next(root.rglob(name)))
    for name in "busctl.fish", "shmbusctl.fish", "_shmbusctl":
        assert "shmbusctl busctl" in installed_file(name).read_text().replace(" -c ", " "), name


@pytest.mark.needs("librdkafka-dev", found=forwarding.PROGRAM.exists())
def test_forwarder():
    """Install: shmbus-forward, its unit and its manual."""
    unit = installed_file("shmbus-forward@.service").read_text()
    assert_starts_offline(unit)
    program = root / re.search(r"(?m)^ExecStart=/(\S+)", unit)[1]
    page = installed_file("shmbus-forward.1").read_text()
    for option in re.findall(r" -(-[a-z-]+)", run(program, "--help")):
        assert f"Fl {option}" in page, option
    user = re.search(r"(?m)^User=(.*)", unit)[1]
    assert f"m {user} shmbus\n" in installed_file("shmbus-forward.conf").read_text()
    for other in installed_file("busd"), next(root.rglob("bin/shmbusctl")):
        assert "rdkafka" not in run("ldd", other)


def test_sample_configuration():
    """Install: the sample busd.conf.

    The sample sets nothing, lists every setting, and is valid with all of them enabled."""
    text = installed_file("busd.conf").read_text()
    assert all(line[:1] in ("", "#") and len(line) <= 80 for line in text.splitlines()), text
    tool = next(root.rglob("bin/shmbusctl"))
    listed = [json.loads(line) for line in run(tool, "--json", "config", "list").splitlines()]
    expected = {setting["name"] for setting in listed if setting["scope"] == "busd"}
    names = re.findall(r"(?m)^#(\S+) =", text)
    assert len(expected) > 50 and expected <= set(names), expected - set(names)
    assert "log.retention.ms" in names, names
    enabled = directory / "busd.conf"
    enabled.write_text(re.sub(r"(?m)^#(?=\S+ =)", "", text))
    paths = "--data", directory / "data", "--socket", directory / "bus.sock"
    run(installed_file("busd"), "--check-config", "--config", enabled, *paths)


def test_exported_symbols():
    """libbus.so exports only bus_ symbols."""
    text = run("nm", "-D", "--defined-only", installed_file("libbus.so").resolve())
    names = [line.split()[2].split("@")[0] for line in text.splitlines() if line.split()[1] != "A"]
    assert names and all(name.startswith("bus_") for name in names), names


def external_program(compiler, standard, language, static=False):
    env = environment()
    options = ["--static"] if static else []
    flags = run("pkg-config", *options, "--cflags", "--libs", "libbus", env=env).split()
    flags += ["-static"] if static else []
    program = directory / f"outside-{language}"
    source = harness.SOURCE / "tests/system/daemon/outside.c"
    run(
        *compiler,
        f"-std={standard}",
        *WARNINGS,
        "-x",
        language,
        source,
        "-x",
        "none",
        "-o",
        program,
        *flags,
        env=env,
    )
    with harness.Bus() as bus:
        bus.start()
        output = run(program, bus.socket, "orders", env=env)
    lines = dict(line.split(" ", 1) for line in output.splitlines())
    assert lines["read"] == "hello", output
    assert (
        lines["large"].startswith("MESSAGE_TOO_LARGE: ") and lines["large"].count("orders") == 1
    ), output
    assert (
        lines["grow"].startswith("INVALID_PARTITIONS: ") and lines["grow"].count("orders") == 1
    ), output
    assert lines["delete"].startswith("OFFSET_OUT_OF_RANGE: "), output
    assert (
        "offsets 0 to 1, so 9 is out of range" in lines["delete"]
        and "BUS_OFFSET_END" in lines["delete"]
    ), output


def test_c_program():
    """A C program uses the installed libbus."""
    external_program(os.environ["CC"].split(), "c11", "c")


def test_external_program_in_cxx():
    """A C++ program uses the installed libbus."""
    compiler = next(filter(shutil.which, ("c++", "g++", "clang++")), None)
    if not compiler:
        pytest.skip("no C++ compiler")
    external_program([compiler], "c++11", "c++")


def test_archive_symbols():
    """libbus.a exports the same symbols as libbus.so."""

    def names(*arguments):
        rows = [line.split() for line in run("nm", "--defined-only", *arguments).splitlines()]
        return {row[2].split("@")[0] for row in rows if len(row) == 3 and row[1] != "A"}

    shared = names("-D", installed_file("libbus.so").resolve())
    assert names("-g", installed_file("libbus.a")) == shared


def test_static_c_program():
    """A C program links statically."""
    external_program(os.environ["CC"].split(), "c11", "c", True)


def test_headers_and_macros():
    """The headers tolerate a program's macros.

    The headers compile after a program's macros, keep them, and define only their own."""
    flags = run("pkg-config", "--cflags", "libbus", env=environment())
    compiler = [*os.environ["CC"].split(), *flags.split()]
    codes = re.findall(r"(?m)^\w+\(\d+, (\w+),", installed_file("errors.def").read_text())
    assert "TIMED_OUT" in codes, codes
    source = directory / "macros.c"
    prelude = "".join(f"#include <{name}.h>\n" for name in ("stdbool", "stddef", "stdint"))
    prelude += "".join(f"#define {name} 1\n" for name in ("X", "ERROR", "min", "max", *codes))

    def macros(text):
        source.write_text(text)
        return set(run(*compiler, "-Werror", "-E", "-dM", source).splitlines())

    changed = macros(prelude) ^ macros(prelude + "#include <bus/bus.h>\n")
    assert changed and all(line.startswith("#define BUS_") for line in changed), changed
    run(*compiler, *WARNINGS, "-fsyntax-only", source)


def test_uninstalled():
    """Uninstall removes everything."""
    make("uninstall")
    assert files() == [], files()


def systemd_files_are_intact():
    for name in SYSTEMD_FILES:
        assert (root / name).read_text() == "systemd", name


def test_prefix_usr():
    """Under /usr, the tool is shmbusctl everywhere.

    Emulates configure --prefix=/usr, which affects only the Makefile."""
    for name in SYSTEMD_FILES:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("systemd")
    makefile = build / "Makefile"
    text, count = re.subn(r"(?m)^prefix = .*$", "prefix = /usr", makefile.read_text())
    assert count == 1, count
    makefile.write_text(text)
    remove_modules()
    make("install")
    systemd_files_are_intact()
    page = installed_file("shmbusctl.1").read_text()
    assert "shmbusctl" in page and not re.search(r"(?<!shm)busctl topic", page), page
    for name in "completions/shmbusctl", "shmbusctl.fish", "_shmbusctl":
        completion = next(root.rglob(name)).read_text()
        assert " shmbusctl" in completion and " busctl" not in completion, completion
    tool = next(root.rglob("bin/shmbusctl"))
    output = run(tool, "--help", env=environment())
    assert "shmbusctl" in output and not re.search(r"(?<!shm)busctl", output), output
    output = run(installed_file("busd"), "--help")
    assert "shmbusctl config explain" in output and not re.search(r"(?<!shm)busctl", output), output
    with harness.Bus() as bus:
        bus.start()
        done = bus.run(tool, "--socket", bus.socket, "consume", "-e", "nope")
    assert "create it with shmbusctl topic create nope" in done.stderr, done


def test_uninstalled_from_usr():
    """Uninstall leaves the files of systemd's busctl."""
    make("uninstall")
    # Directories can also be chosen one by one.
    make("uninstall-hook", "prefix=/opt", "bindir=/usr/bin/")
    make("uninstall-hook", "prefix=/opt", "datarootdir=/usr/share")
    assert files() == sorted(SYSTEMD_FILES), files()
    systemd_files_are_intact()
