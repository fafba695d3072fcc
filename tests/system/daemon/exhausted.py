# SPDX-License-Identifier: Apache-2.0
"""A client or busd runs out of address space, threads or file descriptors.

New work is rejected with a helpful message, running work continues, and everything recovers once
resources are available. See limits.py for the limits on connections and mappings."""

import os
import resource

import harness
import history
import kafka_wire as wire
import pytest

SETTINGS = {**harness.SMALL_SEGMENTS, "log.segment.preallocate.bytes": 65536}
TOPICS = 60


def limit(what, count):
    """Returns a preexec_fn that sets a hard resource limit."""
    return lambda: resource.setrlimit(what, (count, count))


@pytest.mark.unsanitized("a sanitizer reserves terabytes of address space")
def test_address_space():
    """A client runs out of address space.

    A client that cannot map a segment gets an error. busd and other clients are unaffected."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        producer = bus.worker("produce", "t", 1, 0, "worker.pause_us=500")
        producer.wait_for_lines("ack", 20)
        for kind in ("produce", "consume"):
            limited = bus.worker(kind, "t", 2, 5, preexec=limit(resource.RLIMIT_AS, 300 << 20))
            assert limited.wait() in (0, 1), limited.tail()
            done = limited.count("ack") + limited.count("read") == 5
            assert done or "memory" in limited.out() or "ulimit" in limited.out(), limited.tail()
        producer.wait_for_lines("ack", 20)
        assert producer.stop() == 0, producer.tail()
        assert bus.stop() == 0, bus.busd.tail()


def test_client_threads():
    """A client cannot create threads.

    A client that cannot create a thread reports an error. The limit does not apply to root."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        os.chmod(bus.directory, 0o755)

        def forbid_threads():
            harness.drop_root()
            resource.setrlimit(resource.RLIMIT_NPROC, (0, 0))

        done = bus.run(
            bus.program("busctl"),
            "--socket",
            bus.socket,
            "produce",
            "t",
            stdin="x\n",
            preexec=forbid_threads,
        )
        assert done.returncode == 1 and "thread" in done.stderr, done
        bus.busctl("produce", "t", stdin="x\n")
        assert bus.busctl("consume", "-e", "t").stdout == "x\n"
        assert bus.stop() == 0, bus.busd.tail()


def test_busd_descriptors():
    """busd runs out of descriptors for partitions.

    If busd runs out of descriptors, it rejects some partitions and serves them later."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start(preexec=limit(resource.RLIMIT_NOFILE, 128))
        bus.busctl("topic", "create", "kept", "-p", "1")
        kept = bus.worker("produce", "kept", 1, 0, "worker.pause_us=500")
        kept.wait_for_lines("ack", 20)
        for i in range(TOPICS):
            bus.busctl("topic", "create", f"t{i}", "-p", "4", check=False)
        workers, rejected = [], []
        for i in range(TOPICS):
            worker = bus.worker(
                "produce", f"t{i}", 10 + i, 0, "worker.pause_us=50000", "max.block.ms=1000",
                "delivery.timeout.ms=1500",
            )  # fmt: skip
            workers.append(worker)
            harness.until(
                lambda: worker.count("ack") >= 8 or worker.count("fail") or not worker.alive(),
                "the worker to succeed or fail",
            )
            if worker.count("fail") or not worker.alive():
                rejected.append(worker)
                if len(rejected) >= 3:
                    break
        assert rejected, "the limit was never reached"
        for worker in rejected:
            text = worker.out()
            assert "ulimit -n" in text or "open files" in text or "busd" in text, worker.tail()
        kept.wait_for_lines("ack", 20)
        assert bus.busd.alive(), bus.busd.tail()
        for worker in workers:
            worker.kill()
        harness.until(
            lambda: bus.busctl("topic", "create", "late", check=False).returncode == 0
            or "exists" in bus.busctl("topic", "create", "late", check=False).stderr,
            "busd to accept new work",
            detail=bus.busd.tail,
        )
        late = bus.worker("produce", "late", 5, 20)
        assert late.wait() == 0 and late.count("ack") == 20, late.tail() + bus.busd.tail()
        assert kept.stop() == 0, kept.tail()
        history.expect_valid([kept], bus.read_all("kept"))
        history.expect_valid([late], bus.read_all("late"))
        assert bus.stop() == 0, bus.busd.tail()


@pytest.mark.root
def test_user_connections():
    """A user runs out of connections.

    A user at the connection limit gets an error, while other users can still connect."""
    with harness.Bus(settings={**SETTINGS, "max.connections.per.user": 4}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        status = bus.program("busctl"), "--socket", bus.socket, "status"
        with harness.as_user(harness.NOBODY):
            clients = [wire.Client(bus.socket) for _ in range(4)]
        rejected = bus.run(*status, preexec=harness.drop_root)
        assert str(bus.socket) in rejected.stderr, rejected
        bus.busd.wait_for_line("connection rejected.*max.connections.per.user")
        with harness.as_user(harness.NOBODY - 1):
            clients.append(wire.Client(bus.socket))
        clients += [wire.Client(bus.socket) for _ in range(5)]  # an administrator has no limit
        assert all(client.api_versions() for client in clients)
        for client in clients:
            client.close()
        harness.until(
            lambda: bus.run(*status, preexec=harness.drop_root).returncode == 0,
            "a free connection slot",
        )
        assert bus.stop() == 0, bus.busd.tail()
