# SPDX-License-Identifier: Apache-2.0
"""Reads the files that shmbus writes with reader.py, which is written from shmbus-format(7)
alone.

Varied records are produced through busctl and libbus. After busd exits, the files must hold
exactly these records, as `busctl consume` also reported them, and the indexes must match the
manual page."""

import base64
import random
import re
import shutil

import harness
import pytest

import reader

MANUAL_PAGE = harness.SOURCE / "man/shmbus-format.7.in"
START_MS = 1700000000000
INTERVAL = 4096  # index.interval.bytes
# topic name: producer settings
SCRIPTED = {
    "plain": (),
    "via-broker": ("direct=never",),
    "gzip": ("compression.type=gzip",),
    "snappy": ("compression.type=snappy",),
    "lz4": ("compression.type=lz4",),
    "zstd": ("compression.type=zstd",),
}


# ---- input --------------------------------------------------------------------------------------


def some_bytes(rng, size):
    """Returns bytes of which half compress well."""
    return (rng.randbytes(size // 2) + b"abc " * size)[:size]


def make_batches(seed, count, increasing):
    """Yields batches of (timestamp, key, value, headers) records."""
    rng = random.Random(seed)
    now = START_MS
    for _ in range(count):
        batch = []
        for _ in range(rng.choice((1, 1, 2, 5, 40))):
            now += rng.randrange(0, 50) if increasing else rng.randrange(-100000, 110000)
            size = rng.choice((0, 1, 63, 64, 127, 1000, 8191, 20000))
            key = rng.choice((None, b"", b"k", "schl\u00fcssel".encode(), rng.randbytes(9)))
            value = rng.choice((None, *[some_bytes(rng, size)] * 7))
            headers = [
                (
                    rng.choice(("", "a", "trace-id", "\u00fc")),
                    rng.choice((None, b"", b"\0\xff", b"v" * 200)),
                )
                for _ in range(rng.choice((0, 0, 1, 3)))
            ]
            batch.append((now, key, value, headers))
        yield batch


def script_word(data):
    """Encodes bytes for a worker script."""
    return "-" if data is None else data.hex() or "."


def line_of(record):
    timestamp, key, value, headers = record
    words = [str(timestamp), script_word(key), script_word(value)]
    for name, content in headers:
        words += [script_word(name.encode()), script_word(content)]
    return " ".join(words)


def send(bus, topic, partition, batches, settings):
    path = bus.directory / f"{topic}-{partition}.script"
    path.write_text("".join("".join(line_of(r) + "\n" for r in batch) + "\n" for batch in batches))
    with open(path, encoding="utf-8") as text:
        # With this linger, a batch ends only at a flush or when it is full.
        extra = (f"worker.partition={partition}", "linger.ms=60000", *settings)
        worker = bus.worker("script", topic, 0, 0, *extra, stdin=text)
        assert worker.wait() == 0, worker.tail()
    return [record for batch in batches for record in batch]


# ---- output -------------------------------------------------------------------------------------


def from_json(value):
    """Converts a key or value from busctl's JSON to bytes."""
    if isinstance(value, dict):
        return base64.b64decode(value["base64"])
    return None if value is None else value.encode()


def consume(bus, topic):
    """Returns the records by partition, as busctl reports them."""
    found = {}
    for row in bus.json("consume", "-e", "-J", topic):
        headers = [(h["key"], from_json(h["value"])) for h in row["headers"]]
        record = reader.Record(
            row["offset"], row["timestamp"], from_json(row["key"]), from_json(row["value"]), headers
        )
        found.setdefault(row["partition"], []).append(record)
    return found


SETTINGS = harness.SMALL_SEGMENTS


class Stored:
    """All topics, filled once, with the records sent and those that busctl reported."""

    def __init__(self):
        self.bus = harness.Bus(settings=SETTINGS)
        self.sent, self.consumed, self.acks = {}, {}, {}

    def fill(self):
        bus = self.bus
        bus.start()
        topics = [*SCRIPTED, "lines", "busy"]
        bus.busctl("topic", "create", *topics, "-p", "2")
        bus.busctl("topic", "create", "stamped", "-c", "message.timestamp.type=LogAppendTime")
        for number, (topic, settings) in enumerate(SCRIPTED.items()):
            for partition in (0, 1):
                batches = list(make_batches(10 * number + partition, 90, partition == 0))
                self.sent[topic, partition] = send(bus, topic, partition, batches, settings)
        self.fill_lines()
        self.fill_busy()
        stamped = list(make_batches(99, 20, False))
        self.sent["stamped", 0] = send(bus, "stamped", 0, stamped, ())
        for topic in [*topics, "stamped"]:
            for partition, records in consume(bus, topic).items():
                self.consumed[topic, partition] = records
        harness.until(self.indexed, "the indexes of closed segments", detail=bus.busd.tail)
        assert bus.stop() == 0, bus.busd.tail()

    def indexed(self):
        """Returns true once every closed segment has an index. Its content is checked later."""
        for directory in (self.bus.data / "topics").iterdir():
            for path in sorted(directory.glob("0*.log"))[:-1]:
                index = path.with_suffix(".index")
                if not index.exists() or index.stat().st_size == 0:
                    return False
        return True

    def fill_lines(self):
        """Produces as a user would: keys before a colon, a line without one, an empty value as
        null."""
        lines = [f"key{i}:value {i}" for i in range(300)] + ["no key", "gone:", "\u00fc:\u00e4"]
        expected = []
        for codec in ("none", "gzip"):
            self.bus.busctl(
                *("produce", "-k", ":", "-H", "a=b", "-H", "c=", "-Z", "-p", "0"),
                *("--compression", codec, "lines"),
                stdin="".join(line + "\n" for line in lines),
            )
            for line in lines:
                key, colon, value = line.rpartition(":")
                headers = [("a", b"b"), ("c", b"")]
                expected.append(
                    (None, key.encode() if colon else None, value.encode() or None, headers)
                )
        self.sent["lines", 0] = expected

    def fill_busy(self):
        """Runs several kinds of producers at once, and records the acknowledged positions."""
        kinds = ((), ("direct=never",), ("compression.type=gzip",), ("acks=1",))
        workers = [
            self.bus.worker("produce", "busy", i, 250, "worker.size=8000", *kind)
            for i, kind in enumerate(kinds)
        ]
        for worker in workers:
            assert worker.wait() == 0 and worker.count("ack") == 250, worker.tail()
            for line in worker.lines():
                if line.startswith("ack"):
                    number, seq, partition, offset = (int(x) for x in line.split()[1:])
                    self.acks[partition, offset] = (number, seq)

    def partition(self, topic, partition=0):
        return reader.Partition(self.bus.partition_dir(topic, partition))


@pytest.fixture(scope="module")
def stored():
    new = Stored()
    with new.bus:
        new.fill()
        yield new


# ---- cases --------------------------------------------------------------------------------------


def test_manual_example():
    """The numbers and the example in the manual page are correct."""
    text = MANUAL_PAGE.read_text(encoding="utf-8")
    assert reader.crc32c(b"123456789") == 0xE3069283
    numbers = {b"\x00": 0, b"\x01": -1, b"\x02": 1, b"\x03": -2, b"\xac\x02": 150}
    assert all(reader.Cursor(data).number(32) == number for data, number in numbers.items())
    example = text[text.index(".Ss An example") :]
    example = example[example.index(".Bd") : example.index(".Ed")]
    fmt = re.compile(r"((?:[0-9A-F]{2})+(?: (?:[0-9A-F]{2})+)*)  ?")
    rows = [fmt.match(line) for line in example.splitlines()[1:]]
    batch = reader.Batch(b"".join(bytes.fromhex(row.group(1)) for row in rows), 0)
    batch.check()
    assert batch.epoch == 0 and batch.size == 70 and len(rows) == 21, len(rows)
    assert batch.records() == [reader.Record(5, 1000, None, b"hi", [])], batch.records()


def test_format_file(stored):
    """The format file has the version that the manual page describes."""
    text = (stored.bus.data / "format").read_text()
    assert re.fullmatch(r"shmbus-data 3\ninstance [0-9a-f]{32}\n", text), text


def compare(stored, topic, partition):
    """Asserts that the files, busctl's output and the input agree."""
    log = stored.partition(topic, partition)
    consumed_records = stored.consumed[topic, partition]
    assert log.end == len(consumed_records), (log.end, len(consumed_records))
    records = []
    for batch in log.batches():
        read = batch.records()
        if read is None:  # Python lacks the codec, so use busctl's records
            read = consumed_records[batch.base_offset : batch.last_offset + 1]
        assert batch.count == batch.last_delta + 1 == len(read), (batch.position, batch.count)
        records += read
    assert [record.offset for record in records] == list(range(len(records)))
    different = [pair for pair in zip(records, consumed_records) if pair[0] != pair[1]]
    assert not different, str(different[0])[:2000]
    sent = stored.sent.get((topic, partition))
    if sent is not None:
        assert len(sent) == len(records), (len(sent), len(records))
        for record, (timestamp, key, value, headers) in zip(records, sent):
            assert (record.key, record.value, record.headers) == (
                key,
                value,
                headers,
            ), record.offset
            assert timestamp in (None, record.timestamp) or topic == "stamped", record.offset
    return log


@pytest.mark.parametrize("topic", SCRIPTED)
def test_scripted(stored, topic):
    """The records of topic {topic} are stored as they were sent."""
    codec = topic if topic in reader.CODECS.values() else "none"
    for partition in (0, 1):
        log = compare(stored, topic, partition)
        codecs = {batch.codec for batch in log.batches()}
        assert codecs <= {codec, "none"} and codec in codecs, codecs
        assert len(log.segments) > 1 or codec != "none", "the log did not roll"
        assert any(batch.count > 1 for batch in log.batches()), "no batch has several records"
        expect_indexes(log)


def test_lines(stored):
    """Lines that busctl has produced are stored as they were sent."""
    log = compare(stored, "lines", 0)
    assert {batch.codec for batch in log.batches()} == {"none", "gzip"}
    times = [record.timestamp for batch in log.batches() for record in batch.records()]
    assert times == sorted(times) and times[0] > START_MS, (times[0], times[-1])


def test_busy(stored):
    """Records of concurrent producers are at their acknowledged offsets."""
    seen = {}
    for partition in (0, 1):
        for batch in compare(stored, "busy", partition).batches():
            for record in batch.records():
                seen[partition, record.offset] = tuple(
                    int(w) for w in record.value.split(b" ", 2)[:2]
                )
    assert seen == stored.acks, sorted(set(seen.items()) ^ set(stored.acks.items()))[:10]


def test_stamped(stored):
    """With LogAppendTime, each record has the time of its batch."""
    for batch in compare(stored, "stamped", 0).batches():
        assert batch.attributes & reader.LOG_APPEND_TIME and batch.max_timestamp > START_MS
        assert {record.timestamp for record in batch.records()} == {batch.max_timestamp}


def expected_indexes(segment):
    """Returns the entries that the manual page specifies for both indexes of a closed segment."""
    index, times, last, largest = [], [], 0, (-1, None)
    for batch in segment.batches:
        if batch.max_timestamp > largest[0]:
            largest = (batch.max_timestamp, batch.last_offset)
        if batch.position - last > INTERVAL:
            last = batch.position
            index.append((batch.last_offset, batch.position))
            if not times or largest[0] > times[-1][0]:
                times.append(largest)
    if not times or largest[0] > times[-1][0]:
        times.append(largest)
    return index, times


def expect_indexes(log):
    for segment in log.segments:
        index, times = segment.index(), segment.time_index()
        for rows in (index, times):
            for before, after in zip(rows, rows[1:]):
                assert before[0] < after[0] and before[1] < after[1], (before, after)
        begins = {batch.position: batch.last_offset for batch in segment.batches}
        assert all(begins.get(position) == offset for offset, position in index), segment.path
        ends = {batch.last_offset: batch.max_timestamp for batch in segment.batches}
        assert all(ends.get(offset) == time for time, offset in times), segment.path
        expected_index, expected_times = expected_indexes(segment)
        if segment is not log.segments[-1]:
            assert index == expected_index, (segment.path, len(index), len(expected_index))
            assert times == expected_times, (segment.path, times[-3:], expected_times[-3:])
        else:
            assert index == expected_index[: len(index)], segment.path
            assert len(index) + 1 >= len(expected_index), (len(index), len(expected_index))


@pytest.mark.parametrize("topic", ["plain", "gzip"])
def test_lookups(stored, topic):
    """The indexes of topic {topic} find records by offset and by time."""
    for partition in (0, 1):
        log = stored.partition(topic, partition)
        records = stored.consumed[topic, partition]
        for offset in range(0, log.end, 7):
            batch, _ = log.find(offset)
            assert batch.base_offset <= offset <= batch.last_offset, offset
        longest = max(batch.size for batch in log.batches())
        for batch in log.batches():
            _, headers = log.find(batch.last_offset)
            assert headers <= 2 + (INTERVAL + longest) // reader.HEADER_BYTES, headers
        for timestamp in [record.timestamp for record in records[::11]] + [0, 1 << 60]:
            expected = next((r for r in records if r.timestamp >= timestamp), None)
            found = log.find_time(timestamp)
            assert found == expected, (
                timestamp,
                found and found.offset,
                expected and expected.offset,
            )


def test_detects_corruption(stored):
    """The reader detects any flipped bit in a closed segment."""
    rng = random.Random(5)
    segment = stored.partition("plain").segments[0]
    original = segment.path.read_bytes()
    end = segment.batches[-1].position + segment.batches[-1].size
    successor = segment.batches[-1].last_offset + 1
    for _ in range(20):
        position = rng.randrange(end)
        if any(12 <= position - batch.position < 16 for batch in segment.batches):
            continue  # the CRC does not cover the leader epoch
        copy = stored.bus.directory / "copy.log"
        flipped = bytearray(original)
        flipped[position] ^= 1 << rng.randrange(8)
        copy.write_bytes(flipped)
        try:
            reader.Segment(copy, segment.base_offset).read(successor)
        except reader.CorruptError:
            continue
        raise AssertionError(f"a flipped bit at {position} was not detected")


def test_control_pages(stored):
    """After busd exits, the saved control pages hold the end of each log."""
    ends = []
    for path in stored.bus.data.glob("topics/*/control-page"):
        control = reader.ControlPage(path.read_bytes()[40:].ljust(4096, b"\0"))
        base, position, end, sealed = control.slot(control.active)
        assert control.state == 1 and not sealed and control.durable_offset == end, vars(control)
        ends.append((control.partition, base, position, end))
    expected = []
    for topic, partition in stored.consumed:
        log = stored.partition(topic, partition)
        last = log.segments[-1]
        position = last.batches[-1].position + last.batches[-1].size if last.batches else 0
        expected.append((partition, last.base_offset, position, log.end))
    assert not set(expected) - set(ends), (sorted(expected), sorted(ends))


def test_spare_in_use(stored):
    """If a log rolled while busd was down, its last segment still has the name of the spare."""
    directory = stored.bus.directory / "spare-in-use"
    shutil.copytree(stored.bus.partition_dir("plain"), directory)
    original = reader.Partition(directory)
    last = original.segments[-1]
    for path in directory.glob("spare-*"):
        path.unlink()
    last.path.rename(directory / "spare-3.log")
    (directory / "spare-4.log").write_bytes(bytes(1 << 20))
    log = reader.Partition(directory)
    assert [s.base_offset for s in log.segments] == [s.base_offset for s in original.segments]
    assert log.segments[-1].path.name == "spare-3.log" and log.end == original.end
    assert [b.data for b in log.batches()] == [b.data for b in original.batches()]
