# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl health`, the problems in `busctl status`, and /healthz on a single broker. If
permitted, the test mounts its own /dev/shm and its own disk."""
import ctypes
import json
import os
import subprocess

import harness
import kafka_wire
import pytest
import small_disk
import web

OK, WARNING, CRITICAL, UNKNOWN = range(4)
SETTINGS = {**web.LISTENER, "listeners": "127.0.0.1:0", "socket.mode": "0666"}
MIB = 1 << 20


@pytest.fixture(scope="module")
def small_bus():
    """Yields a bus and its disk of 64 MiB. The free space of the machine then does not matter."""
    if os.geteuid() != 0 or ctypes.CDLL(None).unshare(harness.CLONE_NEWNS) != 0:
        pytest.skip("cannot mount file systems")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "shm", "/dev/shm"], check=True)

    with harness.Bus(settings=SETTINGS) as bus:
        disk = small_disk.Disk(bus.directory, "tmpfs", 64 * MIB)
        try:
            os.chmod(disk.path, 0o755)
            bus.data = disk.path / "data"
            bus.start()
            yield bus, disk
        finally:
            disk.close()


@pytest.fixture
def bus(small_bus):
    return small_bus[0]


@pytest.fixture
def disk(small_bus):
    return small_bus[1]


def health(bus, *options, nobody=False):
    program = bus.program("busctl"), "--socket", bus.socket
    env = harness.without_leak_check(bus.environment())
    preexec = harness.drop_root if nobody else None
    return bus.run(*program, "health", *options, env=env, preexec=preexec)


def problems(bus, **options):
    return {p["check"]: p for p in json.loads(health(bus, "-J", **options).stdout)["problems"]}


def expect(bus, code, *words, options=(), nobody=False):
    """Waits for a result with these words in its first line. Returns the whole output."""
    title = ("OK", "WARNING", "CRITICAL", "UNKNOWN")[code]
    last = []

    def has_result():
        last[:] = [health(bus, *options, nobody=nobody)]
        line = last[0].stdout.partition("\n")[0]
        matches = line.startswith(f"SHMBUS {title}: ") and all(word in line for word in words)
        return last[0].returncode == code and matches

    harness.until(has_result, f"{title} with {words}", detail=lambda: str(last))
    return last[0].stdout


def test_metadata_log_is_truncated():
    """A truncated metadata log is critical."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "before")
        os.truncate(bus.data / "raft/data.mdb", 0)
        assert bus.busctl("topic", "create", "after", check=False).returncode == 1
        expect(bus, CRITICAL, "raft/data.mdb")
        bus.wait_problem("storage_error")
        bus.kill()
        bus.start()
        bus.wait_problem("storage_error", present=False)
        bus.busctl("topic", "create", "after")


def test_without_response():
    """A busd that is down or hangs is critical."""
    with harness.Bus() as bus:
        expect(bus, CRITICAL, str(bus.socket))
        bus.start()
        with bus.paused():
            expect(bus, CRITICAL, "whether busd is stopped", options=("-t", 1))
        bus.kill()
        done = health(bus, "-J")
        assert done.returncode == CRITICAL and json.loads(done.stdout)["status"] == "critical", done


def test_unknown():
    """A wrong command line or a lack of rights is unknown."""
    with harness.Bus(settings={"socket.mode": "0600"}) as bus:
        for options in (("--nonsense",), ("-t", "0"), ("-c", "all"), ("extra",)):
            expect(bus, UNKNOWN, "invalid command line", options=options)
        assert health(bus, "--help").returncode == 0
        if os.geteuid() == 0:
            bus.start()
            expect(bus, UNKNOWN, "ermission", nobody=True)


def test_healthy(bus):
    """A healthy busd has no problems."""
    assert expect(bus, OK) == "SHMBUS OK: no problems\n"
    result = bus.json("health")
    assert result == [
        {"status": "ok", "summary": "no problems", "is_partial": False, "problems": []}
    ], result
    assert bus.json("status")[0]["problems"] == []
    for path, text in (("/healthz", "ok\n"), ("/readyz", "ready\n"), ("/livez", "alive\n")):
        response = web.get(bus, path)
        assert (response.status, response.text) == (200, text), response


def test_disk_fills(bus, disk):
    """The disk fills."""
    with open(disk.ballast, "wb") as ballast:
        status = os.statvfs(disk.path)
        os.posix_fallocate(ballast.fileno(), 0, status.f_bavail * status.f_frsize - 5 * MIB)
    text = expect(bus, WARNING, "little disk space", str(bus.data))
    assert text.count("little disk space") == 1 and "lower retention" in text, text
    response = web.get(bus, "/healthz")
    assert response.status == 200 and response.text.startswith("warning\nwarning disk_space: ")
    disk.empty()
    disk.fill()
    expect(bus, CRITICAL, "no disk space", "0 of 64 MiB")
    bus.wait_problem("disk_space")
    disk.empty()
    bus.wait_problem("disk_space", present=False)
    expect(bus, OK)


def test_memory_topic_fills_shared_memory(bus):
    """A memory topic fills /dev/shm."""
    bus.busctl("topic", "create", "frames", "-c", "storage.type=memory", "-c", "retention.bytes=-1")
    writer = bus.worker("stream", "frames", 1, 0, "worker.size=500000")
    expect(bus, CRITICAL, "no shared memory", "/dev/shm", "cannot grow: frames-0")
    text = bus.busctl("status").stdout
    assert "\ncritical: no shared memory" in text and "hint: lower retention.bytes" in text, text
    assert [p["check"] for p in bus.json("status")[0]["problems"]] == ["shared_memory"]
    response = web.get(bus, "/healthz")
    assert response.status == 503 and "frames-0" in response.text, response
    assert web.get(bus, "/readyz").status == 200
    bus.wait_problem("shared_memory")
    writer.kill()
    bus.busctl("topic", "delete-records", "frames", "--before", "end", "--yes")
    bus.wait_problem("shared_memory", present=False)
    expect(bus, OK)
    bus.busctl("topic", "delete", "frames", "--yes")


def test_acls(bus):
    """Problems follow the ACLs."""
    switch = bus.directory / "fail"
    assert bus.stop() == 0
    bus.start(env=bus.environment(fault="before:fdatasync@0.log:1+:EIO", when=switch))
    for topic, count in (("public", 1), ("secret", 5)):
        bus.busctl("topic", "create", topic, "-p", count)
    partitions = [("public", 0), *(("secret", i) for i in range(5))]
    for acks in ("all", 1):
        for topic, partition in partitions:
            bus.busctl("produce", topic, "-p", partition, "-X", f"acks={acks}", stdin="x\n")
        switch.touch()
    expect(bus, CRITICAL, "storage error: public-0, secret-0, secret-1 and 3 more")
    switch.unlink()
    bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "secret", "-o", "describe")
    assert problems(bus, nobody=True)["storage_error"]["message"].endswith(": public-0")
    bus.busctl("topic", "delete", "public", "--yes")
    bus.busctl("config", "set", "max.connections=1")
    expect(bus, WARNING, "max.connections (1 of 1 connections)", nobody=True)
    bus.busctl("config", "unset", "max.connections")
    bus.busctl("acl", "add", "-x", "nobody", "-d", "-C", "-o", "describe")
    assert "hidden from this user" in expect(bus, OK, "that this user may see", nobody=True)
    web.url(bus)  # reads the log, which the other user may not
    with harness.as_user(harness.NOBODY):
        response = web.get(bus, "/healthz")
    assert (response.status, response.text) == (503, "critical\ncritical storage_error\n"), response
    bus.busctl("topic", "delete", "secret", "--yes")


def test_log_cannot_be_opened(bus):
    """A log cannot be opened."""
    bus.busctl("topic", "create", "blocked")
    obstacle = bus.partition_dir("blocked")
    obstacle.touch()
    with kafka_wire.Client(bus.kafka()[0]) as client:
        client.fetch("blocked", 0)
        expect(bus, CRITICAL, "cannot open topic blocked partition 0")
        bus.wait_problem("log_open")
        obstacle.unlink()
        client.fetch("blocked", 0)
        assert problems(bus) == {}
        bus.wait_problem("log_open", present=False)


@pytest.mark.step
def test_flush_fails(bus):
    """A flush fails."""
    switch = bus.directory / "on"
    assert bus.stop() == 0
    bus.start(env=bus.environment(fault="before:fdatasync@bad-0:1+:EIO", when=switch))
    bus.busctl("topic", "create", "bad")
    bus.busctl("produce", "bad", stdin="1\n")
    switch.touch()
    bus.busctl("produce", "bad", "-X", "acks=1", stdin="2\n")
    assert "restart busd" in expect(bus, CRITICAL, "storage error: bad-0")


@pytest.mark.step
def test_flush_hangs(bus):
    """A flush hangs."""
    switch = bus.directory / "hold"
    env = bus.environment(fault="before:fdatasync@slow-0:1+:hold", when=switch)
    bus.busctl("topic", "delete", "bad", "--yes")
    bus.stop()
    bus.start(env=env)
    bus.busctl("topic", "create", "slow")
    bus.busctl("produce", "slow", stdin="1\n")
    switch.touch()
    try:
        producer = bus.worker("produce", "slow", 1, 1, "acks=all", env=env)
        expect(bus, CRITICAL, "could not commit for 10 s or more: slow-0 waits for the disk")
        done = bus.busctl("cluster", "status", "-t", 30, check=False)
        assert done.returncode == 1 and "error: broker 1 reports: partitions" in done.stdout, done
    finally:
        switch.unlink()
    assert producer.wait() == 0, producer.tail()
    expect(bus, OK)
