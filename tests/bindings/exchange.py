# SPDX-License-Identifier: Apache-2.0
"""Passes records between C, C++, Python, Rust and kcat. Each writes to one partition, and each
must then read the same bytes, headers, timestamps and offsets.

`PEER write` sends RECORDS, the last one by a loan, and prints their offsets. `PEER read COUNT`
prints a line per record: the offset, the timestamp, the key, the value, and the key and value of
each header. Bytes are printed as x and hexadecimal digits, and a null value as a hyphen.
`PEER crash` sends 20000 records with default settings, and aborts."""

import signal
import sys

import harness
import pytest
import ssh
import toolchain

PEERS = harness.SOURCE / "tests/bindings/peers"
TIME = 1_700_000_000_000
HEADERS = [("a", b"1"), ("a", b"2"), ("empty", b""), ("null", None)]
RECORDS = [  # timestamp, key, value, headers
    (TIME, b"k\0y", bytes(range(256)), HEADERS),
    (0, None, b"", []),
    (1, b"", None, []),
    (TIME + 3, b"loan", bytes(i % 256 for i in range(70_000)), HEADERS[:1]),
]
log = []  # what the partition must contain
programs = {}  # the command of each language, once it is built

LANGUAGES = [
    "C",
    pytest.param("C++", marks=toolchain.NEEDS_CXX),
    pytest.param("Python", marks=toolchain.NEEDS_PYTHON),
    pytest.param("Rust", marks=toolchain.NEEDS_CARGO),
]

pytestmark = [toolchain.UNSANITIZED, pytest.mark.step]


@pytest.fixture(scope="module")
def tools():
    with toolchain.started(listeners="127.0.0.1:0") as started:
        started.bus.busctl("topic", "create", "exchange", "-p", "1", "-c", "retention.ms=-1")
        yield started


def line(offset, timestamp, key, value, headers):
    parts = [key, value, *(part for name, data in headers for part in (name.encode(), data))]
    shown = ("-" if part is None else "x" + part.hex() for part in parts)
    return f"{offset} {timestamp} " + " ".join(shown)


def build(tools, language):
    if language == "Python":
        return [sys.executable, PEERS / "peer.py"]
    if language == "Rust":
        return [tools.compile_rust(PEERS / "peer.rs")]
    return [tools.compile(PEERS / {"C": "peer.c", "C++": "peer.cpp"}[language])]


@pytest.mark.parametrize("language", LANGUAGES)
def test_writes(tools, language):
    """{language} writes."""
    programs[language] = build(tools, language)
    offsets = [int(word) for word in tools.run(*programs[language], "write").split()]
    assert offsets == list(range(len(log), len(log) + len(RECORDS))), offsets
    log.extend(RECORDS)


def kcat(tools, *arguments):
    host, port = tools.bus.kafka()[0]
    done = tools.attempt("kcat", "-q", "-b", f"{host}:{port}", "-t", "exchange", *arguments)
    assert done.returncode == 0, done
    return done.stdout


@pytest.mark.needs("kcat")
def test_kcat_writes(tools):
    """kcat writes.

    kcat cannot set a timestamp, so the others must agree with the one that it reads back."""
    value = bytes(range(255, -1, -1))
    (tools.directory / "value").write_bytes(value)
    kcat(tools, "-P", "-k", "kcat", "-H", "a=1", "-H", "empty=", "-H", "null", "value")
    timestamp = int(kcat(tools, "-C", "-e", "-o", len(log), "-f", "%T"))
    assert timestamp > TIME, timestamp
    log.append((timestamp, b"kcat", value, [("a", b"1"), ("empty", b""), ("null", None)]))


@pytest.mark.parametrize("language", LANGUAGES)
def test_reads(tools, language):
    """{language} reads the records of all."""
    lines = tools.run(*programs[language], "read", len(log)).splitlines()
    assert len(lines) == len(log), len(lines)
    for offset, (found, record) in enumerate(zip(lines, log)):
        assert found == line(offset, *record), (found[:700], line(offset, *record)[:700])


@pytest.mark.parametrize("language", LANGUAGES)
def test_crashes(tools, language):
    """{language} loses no record in a crash."""
    tools.bus.busctl("topic", "create", "crash")
    done = tools.attempt(*programs[language], "crash")
    count = len(tools.bus.busctl("consume", "-e", "-f", ".", "crash").stdout)
    tools.bus.busctl("topic", "delete", "crash")
    assert (done.returncode, count) == (-signal.SIGABRT, 20000), (done, count)


@pytest.mark.needs("kcat")
def test_kcat_reads(tools):
    """kcat reads the records of all."""
    expected = b""
    for offset, (timestamp, key, value, headers) in enumerate(log):
        sizes = [-1 if part is None else len(part) for part in (key, value)]
        listed = ",".join(f"{k}={'NULL' if v is None else v.decode()}" for k, v in headers)
        expected += f"{offset} {timestamp} {sizes[0]} {sizes[1]} {listed} ".encode()
        expected += (key or b"") + (value or b"")
    found = kcat(tools, "-C", "-e", "-f", "%o %T %K %S %h %k%s")
    assert found == expected, (found[:700], expected[:700])


@pytest.mark.parametrize("language", LANGUAGES)
@pytest.mark.root
@pytest.mark.needs("ssh", "ip")
@pytest.mark.needs("sshd", found=ssh.SSHD)
def test_forwarded(tools, language):
    """{language} writes and reads through a socket that ssh forwards."""
    with ssh.Laptop(tools.bus) as laptop:
        laptop.connect()
        tools.run(*programs[language], "write", BUS_SOCKET=laptop.socket)
        log.extend(RECORDS)
        found = tools.run(*programs[language], "read", len(log), BUS_SOCKET=laptop.socket)

    assert found.splitlines() == [line(offset, *record) for offset, record in enumerate(log)]
