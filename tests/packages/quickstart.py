# SPDX-License-Identifier: Apache-2.0
"""Runs ./quickstart on imitated systems, with stubs for configure and the build, and opens its
shell on the real build. Nothing is installed, and the mirrors are local. bare.sh tests whole
systems."""

import email.utils
import hashlib
import os
import pty
import shutil
import subprocess
import tempfile
from pathlib import Path

import harness
import pytest

CC = os.environ["CC"]
CONFIGURE = r"""
pkg-config --modversion raft >raft_version
printf 'all:\n\t@seq 1000\n\t@test ! -e broken\n' >Makefile
"""


def run(*command, **options):
    options = {"capture_output": True, "text": True, "timeout": 120, **options}
    result = subprocess.run(command, **options)
    assert result.returncode == 0, result
    return result.stdout


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)  # it may be a link to a real program
    path.write_text(text)


def write_script(path, text):
    write(path, f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


class Machine:
    """A copy of ./quickstart with its own os-release and PATH. At first, it has no dpkg."""

    def __init__(self, root):
        self.root = root
        self.top = root / "shmbus"
        self.build = self.top / "build"
        self.parts = self.top / "packaging/quickstart"
        self.bin = root / "bin"
        self.env = {"PATH": str(self.bin), "HOME": str(root)}

        shutil.copytree(harness.SOURCE / "packaging/quickstart", self.parts)
        shutil.copy(harness.SOURCE / "quickstart", self.top)
        shutil.copy(harness.SOURCE / "packaging/find_compiler.sh", self.top / "packaging")
        system = self.parts / "system.sh"
        write(system, system.read_text().replace("/etc/os-release", f"{root}/os-release"))
        write(self.top / "tests/interop/clients/debian-packages", "")
        write_script(self.top / "configure", CONFIGURE)

        self.bin.mkdir()
        for program in Path("/usr/bin").iterdir():
            if not program.name.startswith(("apt", "dpkg", "sudo")):
                (self.bin / program.name).symlink_to(program)
        self.provide_compilers({"gcc": "__GNUC__=16"})

    def provide_compilers(self, macros):
        """Leaves only these C compilers. Each is the preprocessor, with a macro as its version."""
        for name in "gcc", "gcc-16", "clang", "clang-22":
            (self.bin / name).unlink(missing_ok=True)

        # cc hides its version only from the check, since the system's headers need it.
        real = f'PATH={os.environ["PATH"]} exec {CC}'
        unknown = f"{real} -U__GNUC__ -U__clang_major__"
        self.stub("cc", f'[ "$1" != -std=c23 ] || {unknown} "$@"\n{real} "$@"')
        for name, macro in macros.items():
            self.stub(name, f'{unknown} -D{macro} "$@"')

    def identify_as(self, *fields):
        write(self.root / "os-release", "\n".join(fields) + "\n")

    def stub(self, program, text):
        write_script(self.bin / program, text)

    def provide_raft(self, version):
        write(self.root / "pc/raft.pc", f"Name: raft\nDescription: raft\nVersion: {version}\n")
        self.env["PKG_CONFIG_PATH"] = str(self.root / "pc")

    def quickstart(self, *arguments, status=0, **options):
        """Returns the standard output and the standard error, in that order."""
        command = [self.top / "quickstart", *arguments]
        result = subprocess.run(
            command, env=self.env, capture_output=True, text=True, timeout=120, **options
        )
        assert result.returncode == status, result
        return result.stdout + result.stderr


@pytest.fixture
def machine():
    os.umask(0o022)
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)  # for the user _apt
        yield Machine(Path(directory))


# ---- systems without apt ------------------------------------------------------------------------


@pytest.mark.needs("dash")
def test_names_missing_packages(machine):
    """Without apt, ./quickstart prints the command for what is missing."""
    machine.stub("pkg-config", '[ "$2" != lmdb ] && [ "$2" != raft ]')
    for fields, command in (
        (["ID=rocky", 'ID_LIKE="rhel centos fedora"'], "dnf install lmdb-devel raft-devel"),
        (["ID=arch"], "pacman -S --needed lmdb raft"),
        (["ID=alpine"], "apk add lmdb-dev raft-cowsql-dev"),
        (["ID=gentoo"], "what Debian calls: liblmdb-dev libraft-dev"),
    ):
        machine.identify_as(*fields)
        output = machine.quickstart(status=1)
        assert f" {command}\n" in output and "configuring" not in output, output

    (machine.bin / "bash").unlink()
    output = run("dash", "-c", f"! dash {machine.top}/quickstart 2>&1", env=machine.env)
    assert "apk add bash" in output, output


def test_builds_quietly(machine):
    """./quickstart prints a few lines, and the end of the log after a failure."""
    machine.provide_raft("0.22.1")
    write_script(machine.build / "tools/demo/demo", 'test -e "$2" && echo Success')
    output = machine.quickstart()
    assert "Success" in output and output.endswith("/quickstart shell\n"), output
    assert output.count("\n") < 15, output
    assert "\n500\n" in (machine.build / "quickstart.log").read_text()

    write(machine.build / "broken", "")
    output = machine.quickstart(status=1)
    assert "| 1000\n" in output and "| 500\n" not in output, output
    assert "building failed" in output and "quickstart.log" in output, output
    assert "configuring" not in output, output


def test_notices_new_library(machine):
    """./quickstart configures again when a library has been installed."""
    machine.stub("pkg-config", '[ "$2" != liblz4 ]')
    assert "liblz4-dev" in machine.quickstart("build")
    machine.stub("pkg-config", "true")
    assert "configuring" in machine.quickstart("build")


# ---- systems with apt ---------------------------------------------------------------------------


def imitate_ubuntu(machine, missing="none", unavailable="none", raft="0.22.1"):
    """Gives the machine an apt that only records its calls, in the returned file. A call with a
    private configuration goes to the real apt. `missing` and `unavailable` are shell patterns."""
    calls = machine.root / "apt_calls"
    write(calls, "")
    machine.identify_as("ID=ubuntu", 'VERSION_ID="24.04"')
    machine.provide_raft(raft)

    machine.stub("id", "echo 1000")
    machine.stub("sudo", '[ "$1" = -p ] || exec "$@"')
    machine.stub("dpkg-query", f"case $3 in {missing}) ;; *) echo installed ;; esac")
    machine.stub(
        "apt-get", f'[ "$2" != -c ] || PATH=/usr/bin exec apt-get "$@"\necho "$*" >>{calls}'
    )
    machine.stub(
        "apt-cache",
        rf"""for name; do
            case $name in {unavailable}) continue ;; esac
            printf '%s:\n  Installed: (none)\n  Candidate: 0.22.0-1\n' "$name"
        done""",
    )
    for program in "dpkg", "dpkg-deb":
        (machine.bin / program).symlink_to(f"/usr/bin/{program}")
    return calls


def test_rejects_unsupported(machine):
    """./quickstart rejects an unsupported system before it installs."""
    calls = imitate_ubuntu(machine, missing="gcc")
    machine.identify_as("ID=ubuntu", 'VERSION_ID="20.04"', 'PRETTY_NAME="Ubuntu 20.04"')
    assert "Ubuntu 20.04 is too old" in machine.quickstart(status=1)
    machine.stub("getconf", "echo 32")
    assert "needs a 64-bit system" in machine.quickstart(status=1)
    machine.stub("uname", '[ "$1" = -s ] && echo Linux || echo 4.4.0-19041-Microsoft')
    assert "use WSL 2" in machine.quickstart(status=1)
    machine.stub("uname", "echo Darwin")
    assert "needs Linux" in machine.quickstart(status=1)
    assert calls.read_text() == ""


def test_omits_unavailable_package(machine):
    """./quickstart omits an optional package that apt does not offer."""
    calls = imitate_ubuntu(machine, missing="gcc|libisal-dev|man-db", unavailable="libisal-dev")
    machine.quickstart("build")
    assert calls.read_text().endswith(" install gcc man-db\n"), calls.read_text()

    write(calls, "")
    machine.stub("dpkg-query", '[ "$3" = libisal-dev ] || echo installed')
    machine.quickstart("build")
    assert calls.read_text() == ""


def test_cannot_install(machine):
    """./quickstart names the packages that it cannot install."""
    calls = imitate_ubuntu(machine, missing="gcc|libnng-dev", unavailable="libnng-dev")
    output = machine.quickstart(status=1)
    assert "packages: libnng-dev\n" in output and "universe" in output, output

    (machine.bin / "sudo").unlink()
    assert "apt-get install gcc libnng-dev\n" in machine.quickstart(status=1)
    assert " install " not in calls.read_text()


def test_names_compiler_without_root(machine):
    """The commands for the administrator include the compiler, unless the system has one."""
    imitate_ubuntu(machine, missing="libnng-dev|clang-22")
    (machine.bin / "sudo").unlink()
    assert "clang-22" not in machine.quickstart(status=1)

    machine.provide_compilers({"gcc": "__GNUC__=15"})
    output = machine.quickstart(status=1)
    assert "install libnng-dev\n    apt-get install clang-22\n" in output, output


def test_installs_clang(machine):
    """./quickstart installs Clang 22 only if it finds neither that nor GCC 16."""
    calls = imitate_ubuntu(machine, missing="clang-22")
    for compilers in {"gcc": "__GNUC__=16"}, {"gcc": "__GNUC__=15", "clang": "__clang_major__=23"}:
        machine.provide_compilers(compilers)
        machine.quickstart("build")
        assert calls.read_text() == ""

    machine.provide_compilers({"gcc": "__GNUC__=15", "clang": "__clang_major__=21"})
    write_script(machine.root / "clang-22", 'exec cc "$@" -D__clang_major__=22')
    machine.stub("apt-get", f'case "$*" in *" install clang-22") cp ~/clang-22 {machine.bin}; esac')
    machine.quickstart("build")
    assert (machine.bin / "clang-22").exists()


def test_no_compiler(machine):
    """If ./quickstart can get no current compiler, it names the ways that need none."""
    imitate_ubuntu(machine, missing="clang-22", unavailable="clang-22")
    machine.provide_compilers({"gcc": "__GNUC__=15"})
    output = machine.quickstart(status=1)
    assert "GCC 16 or Clang 22" in output and "configuring" not in output, output
    assert "the bundle, the wheels or the container image" in output, output


def test_configure_rejects_old_compiler(machine):
    """configure rejects an old compiler in CC, and names the two that it accepts."""
    machine.provide_compilers({"gcc": "__GNUC__=15", "gcc-16": "__GNUC__=16"})
    command = [harness.SOURCE / "configure", "CC=gcc"]
    done = subprocess.run(
        command, cwd=machine.root, env=machine.env, capture_output=True, text=True
    )
    harness.expect_failure(done, 1, "GCC 16, Clang 22", 'CC is "gcc"')


def test_configure_native_host(machine):
    """configure needs no cross compiler if --host names the machine of the build."""
    machine.provide_compilers({"gcc": "__GNUC__=16"})
    triplet = f"{os.uname().machine}-other-linux-gnu"
    command = [harness.SOURCE / "configure", f"--build={triplet}", f"--host={triplet}"]

    # The flag makes configure stop at its first use of the compiler.
    done = subprocess.run(
        [*command, "CFLAGS=--wrong"], cwd=machine.root, env=machine.env, capture_output=True
    )
    assert b"for GCC 16 or Clang 22... gcc\n" in done.stdout, done


def make_mirror(machine):
    """Returns a signed mirror with a libraft-dev, whose key replaces that of Debian."""
    package, mirror = machine.root / "package", machine.root / "mirror"
    suite = mirror / "dists/trixie"
    suite.mkdir(parents=True)
    architecture = run("dpkg", "--print-architecture").strip()

    control = f"Package: libraft-dev\nVersion: 0.22.1-1\nArchitecture: {architecture}\n"
    write(package / "DEBIAN/control", control)
    for name in "include/raft.h", "lib/any/libraft.a", "share/doc/libraft-dev/copyright":
        write(package / "usr" / name, "genuine")
    run("dpkg-deb", "-Znone", "--build", package, mirror / "raft.deb")

    def measure(path):
        return hashlib.sha256(path.read_bytes()).hexdigest(), path.stat().st_size

    index = f"main/binary-{architecture}/Packages"
    digest, size = measure(mirror / "raft.deb")
    write(suite / index, f"{control}Filename: raft.deb\nSize: {size}\nSHA256: {digest}\n")
    digest, size = measure(suite / index)
    date = email.utils.formatdate(usegmt=True)
    write(suite / "Release", f"Codename: trixie\nDate: {date}\nSHA256:\n {digest} {size} {index}\n")

    home = tempfile.mkdtemp(dir=machine.root)
    gpg = "gpg", "--homedir", home, "--batch", "--passphrase", ""
    try:
        run(*gpg, "--quick-generate-key", "mirror", "ed25519")
        run(*gpg, "--output", suite / "InRelease", "--clearsign", suite / "Release")
        write(machine.parts / "debian-13.asc", run(*gpg, "--armor", "--export"))
    finally:
        run("gpgconf", "--homedir", home, "--kill", "gpg-agent")
    return mirror


@pytest.mark.needs("apt-get", "gpg", "gpg-agent")
@pytest.mark.parametrize("version", ["0.22.0", "0.22.2"])
def test_unpacks_raft(machine, version):
    """./quickstart unpacks C-Raft where the system has {version}."""
    calls = imitate_ubuntu(machine, missing="libraft-dev", raft=version)
    mirror = make_mirror(machine)
    machine.stub("debootstrap", f'DEF_MIRROR="copy:{mirror}"')
    machine.quickstart("build")
    assert (machine.build / "raft_version").read_text() == "0.22.1\n"
    assert (machine.build / "raft/libraft-static.a").read_text() == "genuine"
    assert " install " not in calls.read_text()

    shutil.rmtree(mirror)
    assert "C-Raft" not in machine.quickstart("build")


@pytest.mark.needs("apt-get", "gpg", "gpg-agent")
def test_rejects_forged_raft(machine):
    """./quickstart rejects a bad checksum, and a bad, missing or foreign signature."""
    imitate_ubuntu(machine, raft="0.22.0")
    mirror = make_mirror(machine)
    machine.env["SHMBUS_DEBIAN_MIRROR"] = f"copy:{mirror}"

    # The settings of the machine must not switch the verification off.
    settings = 'Acquire::AllowInsecureRepositories "1";\nAPT::Get::AllowUnauthenticated "1";\n'
    write(machine.root / "apt.conf", settings)
    machine.env["APT_CONFIG"] = str(machine.root / "apt.conf")

    package, signed = mirror / "raft.deb", mirror / "dists/trixie/InRelease"
    another_key = (harness.SOURCE / "packaging/quickstart/debian-13.asc").read_bytes()
    for path, forged, reason in (
        (package, package.read_bytes().replace(b"genuine", b"altered"), "Hash Sum mismatch"),
        (signed, signed.read_bytes().replace(b"Date:", b"Label: x\nDate:"), "is not signed"),
        (signed, None, "is not signed"),
        (machine.parts / "debian-13.asc", another_key, "is not signed"),
    ):
        original = path.read_bytes()
        path.unlink()
        if forged:
            path.write_bytes(forged)
        output = machine.quickstart("build", status=1)
        assert reason in output and not (machine.build / "raft").exists(), output
        path.write_bytes(original)

    machine.quickstart("build")


@pytest.mark.needs("gpg")
def test_key_is_debians(machine):
    """The key of ./quickstart is the release key of Debian 13."""

    def fingerprints(path):
        lines = run("gpg", "--show-keys", "--with-colons", path, env=machine.env).splitlines()
        return [line for line in lines if line.startswith("fpr:")]

    official = Path("/usr/share/keyrings/debian-archive-trixie-stable.gpg")
    if not official.exists():
        pytest.skip("the package debian-archive-keyring is missing, or older than Debian 13")
    assert fingerprints(machine.parts / "debian-13.asc") == fingerprints(official) != []


# ---- the shell ----------------------------------------------------------------------------------


@pytest.mark.needs("man", "c++")
def test_shell_finds_the_build(machine):
    """The tools, man, C, C++ and Python work in `./quickstart shell`."""
    machine.build.symlink_to(harness.BUILD)
    hello = harness.SOURCE / "examples/hello/hello"
    script = f"""set -e
        for page in busd shmbusctl busd.conf libbus; do man -w $page; done
        cc -o hello {hello}.c $(pkg-config --cflags --libs libbus)
        c++ -std=c++20 -E {hello}.cpp $(pkg-config --cflags shmbus) >/dev/null
        shmbusctl sandbox -- env -u LD_LIBRARY_PATH ./hello
        shmbusctl sandbox -- python3 -B {hello}.py"""
    output = machine.quickstart("shell", input=script, cwd=machine.root)
    assert f"{harness.BUILD.resolve()}/man/busd.8\n" in output, output
    assert (machine.root / "hello").exists()

    assert machine.quickstart("shell", "-c", "cat; exit 7", input="text", status=7) == "text"


def test_shells_share_a_bus(machine):
    """The shells of one user have the same default bus."""
    machine.build.symlink_to(harness.BUILD)
    command = "shell", "-c", "echo ${XDG_RUNTIME_DIR-}${BUS_SOCKET-}${BUSD_DATA_DIR-}"
    default = machine.quickstart(*command)
    assert default in ("\n", f"/run/user/{os.geteuid()}\n"), default

    machine.env["XDG_RUNTIME_DIR"] = "/run/user/another"
    assert machine.quickstart(*command) == default
    machine.env["XDG_RUNTIME_DIR"] = str(machine.root)
    assert machine.quickstart(*command) == f"{machine.root}\n"


def test_shell_keeps_settings(machine):
    """An interactive shell keeps the user's settings."""
    machine.build.symlink_to(harness.BUILD)
    machine.env["SHELL"] = "/bin/bash"
    write(machine.root / ".bashrc", "PATH=/usr/bin PS1='mine> '\nalias where='command -v'\n")

    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"where busd; exit\n")
    output = machine.quickstart("shell", stdin=terminal, start_new_session=True)
    os.close(keyboard)
    os.close(terminal)
    assert "(shmbus) mine> " in output and "/uninstalled/bin/busd\n" in output, output
