# SPDX-License-Identifier: Apache-2.0
"""Every kind of file has bits flipped, is truncated or zeroed, or has another version.

Corruption is reported with its location, only corrupt records are withheld, derived files are
rebuilt, and no intact data is deleted."""

import os
import random
import re
import shutil
import signal
import struct

import cluster
import harness
import history
import kafka_wire
import pytest

SEED = int(os.environ.get("SHMBUS_SEED", "9"))
RECORDS = 4000
SETTINGS = {**harness.SMALL_SEGMENTS, **harness.EAGER_CHECKPOINTS, "flush.interval.ms": 50}


# ---- the log to corrupt -------------------------------------------------------------------------


class Template:
    """A data directory with a few segments. It is created once, and each case corrupts a copy."""

    def __init__(self, bus):
        self.bus = bus
        self.bus.start()
        self.bus.busctl("topic", "create", "t", "-p", "1")
        self.bus.busctl("topic", "create", "second", "-p", "3", "-c", "retention.ms=123456789")
        self.writer = self.bus.worker("produce", "t", 1, RECORDS, "acks=1", "worker.size=1000")
        assert self.writer.wait() == 0, self.writer.tail()
        assert self.bus.stop() == 0, self.bus.busd.tail()
        self.spares = self._spares()
        self.bus.remove_shared_memory()
        self.values = {}
        for line in self.writer.lines():
            if line.startswith("ack"):
                producer, seq, _, offset = (int(x) for x in line.split()[1:])
                self.values[offset] = (producer, seq)
        assert len(self.values) == RECORDS

    def _spares(self):
        return [path.name for path in self.bus.partition_dir("t").glob("spare-*")]

    def copy(self):
        """Returns a bus, not yet started, on a copy of the directory."""
        bus = harness.Bus(settings=SETTINGS)
        shutil.copytree(self.bus.data, bus.data)
        return bus


@pytest.fixture(scope="module")
def template():
    with harness.Bus(settings=SETTINGS) as bus:
        yield Template(bus)


def segments(bus):
    """Returns the segment files of t-0. The last one is the active segment."""
    return sorted(bus.partition_dir("t").glob("0*.log"))


def batches(path):
    """Returns (position, size, first offset, next offset) for each batch of a segment file."""
    data = path.read_bytes()
    found, at = [], 0
    while at + 61 <= len(data):
        base, length = struct.unpack_from(">qi", data, at)
        if length == 0:
            break
        (delta,) = struct.unpack_from(">i", data, at + 23)
        found.append((at, 12 + length, base, base + delta + 1))
        at += 12 + length
    return found


def patch(path, position, data):
    with open(path, "r+b") as file:
        file.seek(position)
        file.write(data)


def flip(path, position, bit):
    with open(path, "r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 1 << bit]))


def read_skipping_corruption(bus, expected, *settings):
    """Reads the whole log, skipping corrupt batches. Returns the values by offset, and the
    errors."""
    worker = bus.worker(
        "consume",
        "t",
        0,
        len(expected),
        "worker.partition=0",
        "worker.on_corruption=2",
        "worker.give_up_ms=5000",
        *settings,
    )
    assert worker.wait() == 0, worker.tail()
    values, errors = {}, []
    for line in worker.lines():
        word, rest = line.split(" ", 1)
        if word == "read":
            _, offset, producer, seq = (int(x) for x in rest.split())
            values[offset] = (producer, seq)
        elif word == "error":
            errors.append(rest)
        assert word != "torn", line
    return values, errors


def expect_values(bus, template, withheld, *settings):
    """Asserts that exactly the records not in `withheld` are readable and intact. Returns the
    errors."""
    expected = {o: v for o, v in template.values.items() if o not in withheld}
    values, errors = read_skipping_corruption(bus, expected, *settings)
    wrong = {o: v for o, v in values.items() if template.values.get(o) != v}
    assert not wrong, sorted(wrong.items())[:10]
    missing, unexpected = sorted(set(expected) - set(values)), sorted(set(values) - set(expected))
    assert not missing and not unexpected, (
        "missing",
        missing[:10],
        "not withheld",
        unexpected[:10],
    )
    return errors


def expect_appendable(bus, number=7, count=20):
    """Asserts that a producer can append records and a consumer can read them."""
    writer = bus.worker("produce", "t", number, count)
    assert writer.wait() == 0 and writer.count("ack") == count, writer.tail()
    first = int(next(line for line in writer.lines() if line.startswith("ack")).split()[4])
    reader = bus.worker("consume", "t", 0, count, f"worker.from={first}")
    assert reader.wait() == 0, reader.tail()
    seen = [line.split()[1:] for line in reader.lines() if line.startswith("read")]
    assert [words[3] for words in seen] == [str(i) for i in range(count)], (
        reader.tail(),
        writer.tail(),
        bus.busd.tail(),
    )
    return first


# ---- segments -----------------------------------------------------------------------------------


def overlapping(path, position, size):
    """Returns the offsets of the batches that overlap the byte range."""
    affected = set()
    for at, length, first, next_offset in batches(path):
        if at < position + size and at + length > position:
            affected.update(range(first, next_offset))
    return affected


SEGMENTS = {"a closed segment": 0, "the active segment": -1}

# name → (byte position in the batch, bit)
FLIPS = {
    "the base offset (high bit)": (6, 3),
    "the base offset (low bit)": (7, 2),
    "the length (high bit)": (8, 5),
    "the length (low bit)": (11, 1),
    "the magic": (16, 0),
    "the checksum": (18, 4),
    "the attributes": (22, 0),
    "the last offset delta": (26, 2),
    "the number of records": (60, 1),
    "a record": (70, 6),
    "a value": (120, 7),
}


def expect_verify_reports(bus, path, position):
    """Asserts that `busctl log verify` fails and names the file and the position."""
    done = bus.busctl("log", "verify", path, check=False)
    text = done.stdout + done.stderr
    assert done.returncode == 1, done
    assert path.name in text and str(position) in text, (position, done)


@pytest.mark.parametrize("field", FLIPS)
@pytest.mark.parametrize("which", SEGMENTS)
def test_flipped(template, which, field):
    """{which}: a bit flip in {field}."""
    segment = SEGMENTS[which]
    rng = random.Random(f"{SEED} {segment} {field}")
    with template.copy() as bus:
        path = segments(bus)[segment]
        all_batches = batches(path)
        at, size, first, next_offset = all_batches[rng.randrange(1, len(all_batches) - 1)]
        byte, bit = FLIPS[field]
        flip(path, at + byte, bit)
        print(f"# {path.name}, batch at {at}, offset {first}", flush=True)
        expect_verify_reports(bus, path, at)
        bus.start()
        errors = expect_values(bus, template, set(range(first, next_offset)))
        assert errors and all("t-0" in e and str(first) in e for e in errors), errors
        expect_appendable(bus)
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        expect_values(bus, template, set(range(first, next_offset)))


def test_busctl_reports_corruption(template):
    """busctl reports a bit flip.

    busctl prints the records before the corrupt batch, then its location and a hint."""
    with template.copy() as bus:
        path = segments(bus)[0]
        at, _, first, next_offset = batches(path)[20]
        flip(path, at + 120, 7)
        bus.start()
        done = bus.busctl("consume", "-e", "-f", "%o\n", "t", check=False)
        assert done.returncode == 1 and done.stdout.split() == [str(i) for i in range(first)], done
        for word in (
            "t-0",
            str(first),
            "run 'log verify' to find the extent",
            "later records can still be read",
        ):
            assert word in done.stderr, (word, done.stderr)
        shown = bus.busctl("log", "verify", bus.partition_dir("t"), check=False)
        assert shown.returncode == 1 and str(first) in shown.stdout + shown.stderr, shown
        rest = bus.busctl("consume", "-e", "-o", next_offset, "-f", "%o\n", "t").stdout.split()
        assert rest == [str(i) for i in range(next_offset, RECORDS)], (
            next_offset,
            rest[:3],
            len(rest),
        )


def test_several_flips(template):
    """Bit flips in every segment withhold only their batches."""
    rng = random.Random(SEED)
    with template.copy() as bus:
        affected = set()
        for path in segments(bus):
            chosen = rng.sample(batches(path)[1:-1], 5)
            for at, size, first, next_offset in chosen:
                flip(path, at + rng.randrange(21, size), rng.randrange(8))
                affected.update(range(first, next_offset))
        bus.start()
        expect_values(bus, template, affected)
        expect_appendable(bus)


@pytest.mark.parametrize("where", ["middle", "tail"])
@pytest.mark.parametrize("which", SEGMENTS)
def test_zeroed(template, which, where):
    """{which}: zeros in the {where}."""
    segment = SEGMENTS[which]
    with template.copy() as bus:
        path = segments(bus)[segment]
        end = sum(batches(path)[-1][:2])
        position = end // 2 // 512 * 512 if where == "middle" else end - 20000
        size = 8192 if where == "middle" else 20000
        affected = overlapping(path, position, size)
        patch(path, position, bytes(size))
        bus.start()
        errors = expect_values(bus, template, affected)
        # Consumers stop at the log end, so they never notice a missing tail of the active segment.
        assert errors or (where == "tail" and segment == -1), errors
        first = expect_appendable(bus)
        assert first >= RECORDS, f"offset {first} was assigned twice"
        if segment == -1 and where == "tail":
            bus.busd.wait_for_line(
                r"t-0: .*(offsets \d+ to \d+ .*missing|corrupt on disk at position)"
            )


@pytest.mark.parametrize("fraction", [0.4, 0.95])
@pytest.mark.parametrize("which", SEGMENTS)
def test_truncated(template, which, fraction):
    """{which}: truncated to {fraction}."""
    segment = SEGMENTS[which]
    with template.copy() as bus:
        path = segments(bus)[segment]
        end = sum(batches(path)[-1][:2])
        size = int(end * fraction) + 7
        affected = overlapping(path, size, end)
        os.truncate(path, size)
        bus.start()
        expect_values(bus, template, affected)
        first = expect_appendable(bus)
        assert first >= RECORDS, f"offset {first} was assigned twice"


def test_lost_segment(template):
    """If a segment file is missing, the other segments are still served."""
    with template.copy() as bus:
        path = segments(bus)[1]
        affected = overlapping(path, 0, path.stat().st_size)
        path.unlink()
        bus.start()
        expect_values(bus, template, affected)
        expect_appendable(bus)


def test_corruption_after_checkpoint(template):
    """Recovery truncates the unchecked tail at a missing sector and quarantines the removed
    data."""
    with template.copy() as bus:
        bus.start()
        producer = bus.worker("produce", "t", 5, 200, "worker.size=1000")
        assert producer.wait() == 0, producer.tail()
        bus.kill()
        bus.remove_shared_memory()
        path = segments(bus)[-1]
        at, size, first, next_offset = batches(path)[-3]
        later = path.read_bytes()[batches(path)[-1][0] : sum(batches(path)[-1][:2])]
        with open(path, "r+b") as file:
            file.seek((at + 61 + 511) // 512 * 512)
            file.write(bytes(512))
        bus.start()
        reader = bus.worker("consume", "t", 0, first, "worker.partition=0")
        assert reader.wait() == 0, reader.tail()
        expect_appendable(bus)
        kept = [p for p in bus.partition_dir("t").iterdir() if later in p.read_bytes()]
        assert kept, [p.name for p in bus.partition_dir("t").iterdir()]


def test_corrupt_after_verification():
    """Corruption after busd has verified a batch.

    Kafka clients and queue workers rely on busd, which has verified the batch on its arrival."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        with kafka_wire.Client(bus.socket) as client:
            client.produce("t", kafka_wire.batch([b"pay 100"]))
            assert b"pay 100" in client.fetch("t", 0).raw
            path = segments(bus)[0]
            patch(path, path.read_bytes().index(b"pay 100"), b"pay 900")
            harness.until(lambda: b"pay 900" not in client.fetch("t", 0).raw, "a failed Fetch")
        bus.wait_problem("corrupt_records")


@pytest.mark.parametrize("is_running", [True, False])
def test_header_claims_later_offsets(is_running):
    """A header claims later offsets, running: {is_running}.

    The last offset of a batch is overwritten after busd has verified it, or in a closed segment."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-c", "index.interval.bytes=100000000")
        for value in "abc":
            bus.busctl("produce", "-X", "direct=never", "t", stdin=value)
        if not is_running:
            bus.busctl("produce", "t", stdin=("x" * 500000 + "\n") * 5)
            assert bus.stop() == 0 and len(segments(bus)) > 1
            bus.remove_shared_memory()
            segments(bus)[0].with_suffix(".index").unlink(missing_ok=True)
        flip(segments(bus)[0], 24, 1)
        if not is_running:
            bus.start()
        assert bus.busctl("consume", "-o", 1, "-c", 2, "t").stdout == "b\nc\n"


# ---- derived files ------------------------------------------------------------------------------


def corrupt_index(path, how, rng):
    data = bytearray(path.read_bytes())
    if how == "flips":
        for _ in range(6):
            data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    elif how == "truncated":
        del data[rng.randrange(1, len(data)) :]
    elif how == "zeroed":
        data[len(data) // 2 :] = bytes(len(data) - len(data) // 2)
    elif how == "garbage":
        data[:] = rng.randbytes(len(data))
    elif how == "longer":
        data += rng.randbytes(100)
    elif how == "empty":
        data = bytearray()
    path.write_bytes(data)


@pytest.mark.parametrize("how", ["flips", "truncated", "zeroed", "garbage", "longer", "empty"])
@pytest.mark.parametrize("suffix", ["index", "timeindex"])
def test_indexes(template, suffix, how):
    """A corrupt {suffix} file is rebuilt or harmless: {how}."""
    rng = random.Random(f"{SEED} {suffix} {how}")
    with template.copy() as bus:
        found = sorted(bus.partition_dir("t").glob(f"0*.{suffix}"))
        originals = {path.name: path.read_bytes() for path in found if path.stat().st_size > 0}
        assert len(originals) >= 2, found
        for name in originals:
            corrupt_index(bus.partition_dir("t") / name, how, rng)
        bus.start()
        for _ in range(20):
            at = rng.randrange(RECORDS)
            seek = bus.worker("consume", "t", 0, 1, f"worker.from={at}")
            assert seek.wait() == 0, seek.tail()
            assert seek.lines()[0] == f"read 0 {at} 1 {at}", (at, seek.tail())
        stamps = [r for r in bus.json("consume", "t", "-e", "-o", "beginning")]
        for record in rng.sample(stamps, 5):
            first = next(r for r in stamps if r["timestamp"] >= record["timestamp"])
            got = bus.json("consume", "t", "-o", f"@{record['timestamp']}", "-c", "1")[0]
            assert got["offset"] == first["offset"], (record, got)
        expect_values(bus, template, set())
        expect_appendable(bus)
        if how == "garbage":
            bus.busd.wait_for_line(r"t-0/.*\.index.* rebuilding the indexes")
        # The indexes of closed segments are rebuilt byte for byte, unless a flip left them
        # plausible.
        for name in sorted(originals)[:-1] if how != "flips" else ():
            path = bus.partition_dir("t") / name
            harness.until(
                lambda: path.exists() and path.read_bytes() == originals[name],
                f"{name} to be rebuilt",
                detail=bus.busd.tail,
            )


def test_epochs(template):
    """A corrupt leader-epoch-checkpoint loses no record."""
    for content in (b"", b"garbage\xff\x00", b"0\n1\n", b"0\n999999999\n", b"7\n1\n0 0\n"):
        with template.copy() as bus:
            (bus.partition_dir("t") / "leader-epoch-checkpoint").write_bytes(content)
            bus.start()
            expect_values(bus, template, set())
            expect_appendable(bus)


def test_spares(template):
    """A spare segment is never part of the log, whatever it contains."""
    rng = random.Random(SEED)
    for content in (b"", rng.randbytes(100000), bytes(100000)):
        with template.copy() as bus:
            directory = bus.partition_dir("t")
            names = {path.name for path in directory.glob("spare-*")} | {
                "spare-3.log",
                "spare-77.log",
            }
            for name in names:
                (directory / name).write_bytes(content)
            bus.start()
            expect_values(bus, template, set())
            expect_appendable(bus)


# ---- shared memory ------------------------------------------------------------------------------


def newest_page(bus):
    topic = sorted(path for path in bus.objects() if path.suffix == ".ctl")
    pages = [path for path in topic if path.stat().st_size >= 4096]
    return max(pages, key=lambda path: path.stat().st_mtime_ns)


def corrupt_page(path, how, rng):
    data = bytearray(path.read_bytes())
    if how == "flips":
        for _ in range(4):
            data[rng.randrange(1024)] ^= 1 << rng.randrange(8)
    elif how == "zeroed":
        data[:] = bytes(len(data))
    elif how == "garbage":
        data[:] = rng.randbytes(len(data))
    elif how == "a newer layout":
        data[8:12] = struct.pack("<I", 2)
    elif how == "an older layout":
        data[8:12] = struct.pack("<I", 0)
    elif how == "truncated":
        del data[100:]
    elif how == "empty":
        data = bytearray()
    path.write_bytes(data)


@pytest.mark.parametrize(
    "how", ["zeroed", "garbage", "a newer layout", "an older layout", "truncated", "empty", "flips"]
)
def test_control_page(how):
    """The control page: {how}.

    Corrupts a page while busd is down. No record is lost, though a new shm generation may start."""
    rng = random.Random(f"{SEED} .ctl {how}")
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        writer = bus.worker("produce", "t", 1, 500)
        assert writer.wait() == 0, writer.tail()
        if how in ("zeroed", "flips", "empty"):
            bus.kill()
        else:
            with newest_page(bus).open("rb"):  # a page that is in use survives a clean stop
                assert bus.stop() == 0, bus.busd.tail()
        before = bus.generations()
        corrupt_page(newest_page(bus), how, rng)
        bus.start()
        expect_appendable(bus)
        late = bus.read_all("t")
        violations = history.check(
            [writer], [x for x in late if not re.match(r"read \d+ \d+ 7 ", x)]
        )
        assert not violations, violations[:10]
        if how != "flips":
            bus.busd.wait_for_line("t-0.*generation")
            assert bus.generations() != before, before


PUBLISHED = 528  # the position of that word of the first slot in a control page
FLIPPED_BITS = 0, 1, 2, 10, 31, 32, 34, 38, 39, 42, 62, 63  # in the count, position and seal


def expect_flips_hide_nothing(brokers, restart, *options):
    """Flips another bit of the published end in each partition of each broker, while it is down."""
    bus, partitions = brokers[0], range(len(FLIPPED_BITS))
    bus.busctl("topic", "create", "t", "-p", len(partitions), *options)

    def produce(text):
        for partition in partitions:
            bus.busctl("produce", "-p", partition, "t", stdin=text)

    produce("a\nb\n")
    produce("c\n")
    for broker in brokers:
        broker.kill()
    for broker in brokers:
        pages = [path for path in broker.objects() if path.suffix == ".ctl"]
        word = struct.Struct("<Q")
        flipped = set()
        for page in pages:
            if word.unpack_from(page.read_bytes(), PUBLISHED)[0] & 0xFFFFFFFF == 3:
                bit = FLIPPED_BITS[int(page.name.split("-")[1])]
                flip(page, PUBLISHED + bit // 8, bit % 8)
                flipped.add(bit)
        assert flipped == set(FLIPPED_BITS)

    restart()
    produce("next\n")
    read = bus.busctl("consume", "-c", 4 * len(partitions), "-f", "%p %o %s\n", "t").stdout
    values = list(enumerate(["a", "b", "c", "next"]))
    assert set(read.splitlines()) == {f"{p} {o} {value}" for p in partitions for o, value in values}


@pytest.mark.parametrize("options", [(), ("--memory", "4m")], ids=["disk", "memory"])
def test_flipped_end(options):
    """A flipped bit in the published end of a log hides no batch: {options}"""
    with harness.Bus() as bus:
        bus.start()
        expect_flips_hide_nothing([bus], bus.start, *options)


def test_flipped_end_of_replicas():
    """A flipped bit in the published end of a replicated log hides no batch."""
    with cluster.Cluster(3) as brokers:

        def restart():
            for broker in brokers:
                broker.launch()
            brokers.wait_healthy()

        expect_flips_hide_nothing(list(brokers), restart, "-r", 3)


@pytest.mark.parametrize("how", ["zeroed", "garbage"])
def test_page_corrupt_in_use(how):
    """The control page, while in use: {how}.

    Corrupts the control page while it is in use. Both clients continue in a new shm
    generation."""
    rng = random.Random(f"{SEED} live {how}")
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        writer = bus.worker("produce", "t", 1, 0, "worker.pause_us=500")
        reader = bus.worker("consume", "t", 0, 0, "worker.on_corruption=1")
        writer.wait_for_lines("ack", 50)
        before = bus.generations()
        path = newest_page(bus)
        data = bytearray(path.read_bytes())
        if how == "zeroed":
            data[:] = bytes(len(data))
        else:
            data[:] = rng.randbytes(len(data))
        patch(path, 0, bytes(data))
        harness.until(lambda: bus.generations() not in ([], before), "a new shm generation")
        writer.wait_for_lines("ack", 100)
        reader.wait_for_lines("read", 100)
        assert writer.stop() == 0 and reader.stop() == 0, writer.tail() + reader.tail()
        violations = history.check([writer], bus.read_all("t"))
        assert not violations, violations[:10]


@pytest.mark.parametrize("repaired", [True, False])
def test_page_lost_in_append(repaired):
    """The control page, during an append, repaired: {repaired}.

    The control page is lost while a batch is written but not yet published. The repair finds
    the batch in the file, either before the producer resumes or when the producer asks for it."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        env = bus.environment(fault="after:pwrite@t-0/0:20:stop")
        writer = bus.worker("produce", "t", 1, 100, env=env)
        writer.wait_stopped()
        before = bus.generations()
        patch(newest_page(bus), 0, bytes(4096))
        if repaired:
            harness.until(lambda: bus.generations() not in ([], before), "a new shm generation")
        writer.signal(signal.SIGCONT)
        assert writer.wait() == 0 and writer.count("ack") == 100, writer.tail()
        violations = history.check([writer], bus.read_all("t"))
        assert not violations, violations[:10]


# ---- files needed at startup --------------------------------------------------------------------


def expect_startup_error(bus, *words):
    """Asserts that busd exits with 1 and an error that contains all `words`. Returns the error."""
    done = bus.run(*bus.command(), seconds=30)
    missing = [word for word in words if word not in done.stderr]
    assert done.returncode == 1 and not missing, (missing, done)
    return done.stderr


def test_formats(template):
    """A corrupt format file stops the startup, and a corrupt lock file does not."""
    cases = (
        (b"", ("format file is corrupt",)),
        (b"shmbus-data 4\ninstance 00\n", ("upgrade busd", "format version 4")),
        (b"shmbus-data 99\n", ("upgrade busd", "format version 99")),
        (b"shmbus-data 0\ninstance " + b"0" * 32 + b"\n", ("format",)),
        (b"shmbus-data 1\ninstance " + b"0" * 32 + b"\n", ("format version 1", "new data")),
        (b"shmbus-data 1\ninstance xyz\n", ("format file is corrupt",)),
        (b"shmbus-data 1\n", ("format file is corrupt",)),
        (os.urandom(64), ("format file is corrupt",)),
    )
    with template.copy() as bus:
        path = bus.data / "format"
        good = path.read_bytes()
        for content, words in cases:
            path.write_bytes(content)
            message = expect_startup_error(bus, str(bus.data), *words)
            assert path.read_bytes() == content, "a failed startup must not change the file"
        run_restore_hint(bus, message)
        bus.start()
        expect_values(bus, template, set())
        assert bus.stop() == 0 and path.read_bytes() != good, bus.busd.tail()
        path.write_bytes(good)
        (bus.data / "lock").write_bytes(os.urandom(100))
        bus.start()
        expect_values(bus, template, set())


def run_restore_hint(bus, text):
    """Runs the command from the error message that moves the corrupt file away."""
    hint = re.search(r"cd \S+ && mv \S+ \S+?\.corrupt", text)
    assert hint, text
    bus.run("sh", "-ec", hint[0])


def expect_all_data(bus, template):
    """Asserts that all topics exist with their settings and records."""
    names = {topic["topic"] for topic in bus.json("topic", "list")}
    assert {"t", "second"} <= names, names
    second = bus.busctl("topic", "describe", "second").stdout
    assert "123456789" in second, second
    expect_values(bus, template, set())


@pytest.mark.parametrize(
    "how",
    [
        "zeroed",
        "garbage",
        "truncated",
        "truncated in the first page",
        "no magic",
        "a root beyond the end",
        "pages swapped",
    ],
)
def test_lmdb(template, how):
    """data.mdb: {how}.

    busd does not start with corrupt metadata, and the command it suggests restores everything."""
    rng = random.Random(f"{SEED} {how}")
    with template.copy() as bus:
        path = bus.data / "meta/data.mdb"
        data = bytearray(path.read_bytes())
        if how == "zeroed":
            data[:] = bytes(len(data))
        elif how == "garbage":
            data[:] = rng.randbytes(len(data))
        elif how == "truncated":
            del data[4096 * 3 :]
        elif how == "truncated in the first page":
            del data[100:]
        elif how == "no magic":
            data[16:20] = data[4112:4116] = bytes(4)
        elif how == "a root beyond the end":
            for page in (0, 4096):
                data[page + 16 + 24 + 48 + 40 : page + 16 + 24 + 48 + 48] = struct.pack(
                    "<Q", 1 << 40
                )
        elif how == "pages swapped":
            data[8192:12288], data[12288:16384] = data[12288:16384], data[8192:12288]
        path.write_bytes(data)
        text = expect_startup_error(bus, "data.mdb", "is corrupt", "backup")
        assert path.read_bytes() == bytes(data), "a failed startup must not change the file"
        run_restore_hint(bus, text)
        bus.start()
        bus.busd.wait_for_line("restored the metadata from")
        expect_all_data(bus, template)
        expect_appendable(bus)


def run_reset_hint(bus, text):
    """Runs the command that busd suggests when all metadata is lost. It moves the logs aside."""
    hint = re.search(r"(cd \S+ && mkdir \w+ && mv .*?), and start busd again", text)
    assert hint and "data.mdb.corrupt" not in text, text
    bus.run("sh", "-ec", hint[1])


@pytest.mark.parametrize("backup_state", ["no backup", "a corrupt backup"])
def test_lmdb_without_backup(template, backup_state):
    """data.mdb: garbage, with {backup_state}.

    Without a valid backup, busd never starts with empty metadata next to existing logs, so no topic
    disappears silently. An older copy of the metadata restores everything, and the suggested
    command preserves the records if there is no copy."""
    with template.copy() as bus:
        meta = bus.data / "meta"
        shutil.copytree(meta, bus.directory / "copy")
        (meta / "data.mdb").write_bytes(random.Random(SEED).randbytes(65536))
        if backup_state == "a corrupt backup":
            flip(meta / "backup", 100, 1)
        else:
            (meta / "backup").unlink()
        begin = expect_startup_error(bus, "data.mdb is corrupt", "No usable backup")
        (meta / "data.mdb").unlink()
        for _ in range(2):
            assert "No usable backup" in expect_startup_error(bus, str(bus.data))
        meta.rename(bus.directory / "away")
        shutil.copytree(bus.directory / "copy", meta)
        bus.start()
        expect_all_data(bus, template)
        assert bus.stop() == 0, bus.busd.tail()
        shutil.rmtree(meta)
        (bus.directory / "away").rename(meta)
        run_reset_hint(bus, begin)
        bus.start()
        assert bus.json("topic", "list") == []
        dumped = bus.json("log", "dump", "-r", bus.data / "lost/topics/t-0")
        assert [record["offset"] for record in dumped] == list(range(RECORDS)), len(dumped)


def test_lmdb_version(template):
    """A data.mdb of another version is rejected."""
    with template.copy() as bus:
        path = bus.data / "meta/data.mdb"
        for page in (0, 4096):
            patch(path, page + 20, struct.pack("<I", 99))
        expect_startup_error(bus, "data.mdb", "version", "start the busd that wrote it")


def test_file_of_lmdb_1(template):
    """A data.mdb of LMDB 1.0, whose pages have a longer header, is not called corrupt."""
    with template.copy() as bus:
        head = struct.pack("<QQHHIII", 0, 0, 0, 8, 0, 0xBEEFC0DE, 3)
        patch(bus.data / "meta/data.mdb", 0, head)
        assert "corrupt" not in expect_startup_error(bus, "data.mdb", "LMDB format version 3")


def test_lmdb_flips(template):
    """A flipped bit in data.mdb is either harmless or makes busd exit with an error."""
    rng = random.Random(SEED)
    rejections = 0
    with template.copy() as bus:
        path = bus.data / "meta/data.mdb"
        good = path.read_bytes()
        for i in range(40):
            data = bytearray(good)
            # Half of the flips hit LMDB's meta pages.
            at = rng.randrange(len(data)) if i % 2 else 4096 * rng.randrange(2) + rng.randrange(152)
            data[at] ^= 1 << rng.randrange(8)
            path.write_bytes(data)
            (bus.data / "meta/lock.mdb").unlink(missing_ok=True)
            try:
                bus.start()
            except RuntimeError:
                assert bus.busd.wait() == 1, (at, bus.busd.tail())
                assert "data.mdb" in bus.busd.err() or "meta" in bus.busd.err(), (
                    at,
                    bus.busd.tail(),
                )
                rejections += 1
                continue
            names = {topic["topic"] for topic in bus.json("topic", "list")}
            assert {"t", "second"} <= names, (at, names)
            assert bus.stop() == 0, (at, bus.busd.tail())
            bus.remove_shared_memory()
        print(f"# {rejections} of 40 flips were rejected", flush=True)
        assert 0 < rejections < 40, rejections


def test_backups(template):
    """A corrupt backup is rejected if the metadata is missing, and rewritten if it is present."""
    rng = random.Random(SEED)
    with template.copy() as bus:
        backup, data = bus.data / "meta/backup", bus.data / "meta/data.mdb"
        good = backup.read_bytes()
        data.rename(data.with_suffix(".away"))
        flipped_one = bytearray(good)
        flipped_one[len(good) // 2] ^= 1
        wrong_version = good.replace(b"shmbus-metadata 1", b"shmbus-metadata 2", 1)
        newer = wrong_version[:-13] + b"end %08x\n" % kafka_wire.crc32c(wrong_version[:-13])
        for content, words in (
            (bytes(flipped_one), ("backup", "checksum")),
            (good[: len(good) // 2], ("backup",)),
            (rng.randbytes(500), ("backup",)),
            (newer, ("backup", "newer busd")),
            (wrong_version, ("backup", "checksum")),
        ):
            backup.write_bytes(content)
            expect_startup_error(bus, *words)
            assert backup.read_bytes() == content, "a failed startup must not change the file"
            data.unlink(missing_ok=True)
        data.with_suffix(".away").rename(data)
        bus.start()
        expect_all_data(bus, template)
        bus.busctl("topic", "create", "third")
        harness.until(lambda: backup.read_bytes().startswith(b"shmbus-metadata 1"), "a new backup")
        assert bus.stop() == 0, bus.busd.tail()
        data.unlink()
        bus.start()
        expect_all_data(bus, template)
