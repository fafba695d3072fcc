# SPDX-License-Identifier: Apache-2.0
"""Tests a forwarded socket that comes to lead to another bus. The clients must treat that like an
absent one, and continue when the first bus returns."""

import concurrent.futures
import contextlib
import logging.handlers
import pathlib
import random
import socket
import sys
import threading
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from support import SETTINGS, TIMEOUT, BusTest, harness, in_thread, shmbus  # noqa: E402

from shmbus._client import forward_logs  # noqa: E402

OTHER_BUS = "INCONSISTENT_CLUSTER_ID", "another bus.*open a new connection"
BRIEF = 0.3  # seconds; a timeout that is meant to expire
FOR_EVER = 10 * TIMEOUT
IMPATIENT = {"request.timeout.ms": 2000, "delivery.timeout.ms": 2500}


class Relay:
    """Copies bytes between a path and a busd, as ssh does. It replaces any other listener."""

    def __init__(self, path, bus):
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(path))
        listener.listen()
        self.listener, self.ends, self.copiers = listener, [], []
        self.acceptor = threading.Thread(target=self._accept, args=(listener, bus), daemon=True)
        self.acceptor.start()

    def _accept(self, listener, bus):
        with listener, contextlib.suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.socket(socket.AF_UNIX)
                self.ends += near, far
                far.connect(str(bus.socket))
                for ends in (near, far), (far, near):
                    self.copiers.append(threading.Thread(target=self._copy, args=ends, daemon=True))
                    self.copiers[-1].start()

    def _copy(self, source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        self._shut_down(sink)

    @staticmethod
    def _shut_down(end):
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)

    def close(self):
        self._shut_down(self.listener)
        self.acceptor.join()
        for end in self.ends:
            self._shut_down(end)
        for copier in self.copiers:
            copier.join()
        for end in self.ends:
            end.close()


def stored(bus, topic):
    uncommitted = "-X", "isolation.level=read_uncommitted"
    return bus.busctl("consume", "--exit", *uncommitted, topic).stdout.split()


class RestoredBusTest(unittest.TestCase):
    """The second bus is restored from a backup of the first, so its topics even have their ids."""

    raises = BusTest.raises

    def setUp(self):
        self.log = logging.handlers.BufferingHandler(capacity=100000)
        logging.getLogger("shmbus").addHandler(self.log)
        self.addCleanup(logging.getLogger("shmbus").removeHandler, self.log)

        self.first, self.second = self.new_bus(), self.new_bus()
        self.fill(self.first)
        self.start_second()

        self.path = self.first.directory / "robot.sock"
        self.relays = contextlib.ExitStack()
        self.addCleanup(self.relays.close)  # after the clients have closed
        self.forward(self.first)

    def new_bus(self, **settings):
        bus = harness.Bus(settings={**SETTINGS, **settings})
        self.addCleanup(bus.__exit__)
        return bus

    def fill(self, bus):
        bus.start()
        bus.busctl("topic", "create", "drive", "lights", "imu")
        bus.busctl("produce", "imu", stdin="1\n2\n")
        bus.busctl("queue", "create", "jobs")
        bus.busctl("produce", "jobs", stdin="job\n")
        bus.busctl("table", "create", "params")
        shmbus.Responder("arm", {"socket.path": bus.socket}).close()

    def start_second(self):
        backup = self.first.directory / "backup"
        self.first.busctl("backup", backup)
        self.second.busctl("restore", backup, self.second.data)
        self.second.start()

    def forward(self, bus):
        self.relay = Relay(self.path, bus)
        self.relays.callback(self.relay.close)

    def config(self, settings=None):
        patient = {"reconnect.backoff.max.ms": 200, "request.timeout.ms": int(TIMEOUT * 1000)}
        return {"socket.path": self.path, **patient, **(settings or {})}

    def opened(self, client):
        def close():
            with contextlib.suppress(shmbus.Error):  # it may report what the test has checked
                client.close()

        self.addCleanup(close)
        return client

    def disconnect(self, client):
        self.relay.close()
        harness.until(lambda: not client.connected, "the disconnect")

    def warnings(self, client):
        """Returns the warnings about the other bus that have been logged so far."""
        forward_logs(getattr(client, "_consumer", client)._connection)
        texts = (each.getMessage() for each in self.log.buffer if each.levelname == "WARNING")
        return [text for text in texts if text.startswith(f"{self.path} leads to another bus")]

    def switch(self, client):
        """Forwards the second bus, and waits until the client has found it."""
        self.relay.close()
        self.forward(self.second)
        harness.until(lambda: self.warnings(client), "the warning")

    def switch_back(self):
        self.relay.close()
        self.forward(self.first)

    def test_records_resume(self):
        producer, errors = self.opened(shmbus.Producer(self.config())), []
        producer.send("drive", "hello")
        self.disconnect(producer)
        producer.produce("drive", "left", on_delivery=lambda error, _: errors.append(error))

        self.switch(producer)
        producer.produce("drive", "right", on_delivery=lambda error, _: errors.append(error))
        new_topic = in_thread(producer.send, "lights", "on")
        attempts = len(self.relay.ends)
        harness.until(lambda: len(self.relay.ends) > attempts + 4, "further attempts to connect")
        self.assertFalse(producer.connected)
        self.assertEqual(len(self.warnings(producer)), 1)

        self.switch_back()
        new_topic.result(TIMEOUT)
        producer.flush(TIMEOUT)
        self.assertEqual(errors, [None, None])
        self.assertEqual(stored(self.first, "drive"), ["hello", "left", "right"])
        self.assertEqual(stored(self.second, "drive") + stored(self.second, "lights"), [])

    def test_same_bus_restarts(self):
        producer = self.opened(shmbus.Producer(self.config()))
        producer.send("drive", "hello")
        self.disconnect(producer)
        producer.produce("drive", "left")
        self.first.stop()
        self.first.start()
        self.forward(self.first)
        producer.flush(TIMEOUT)
        self.assertEqual(stored(self.first, "drive"), ["hello", "left"])

    def test_record_times_out(self):
        producer = self.opened(shmbus.Producer(self.config(IMPATIENT)))
        producer.send("drive", "hello")
        self.switch(producer)
        for topic in "drive", "lights":
            with self.raises(*OTHER_BUS) as caught:
                producer.send(topic, "left")
            self.assertIsInstance(caught.exception, shmbus.UnavailableError)

    def test_full_buffer_and_close(self):
        settings = {"buffer.memory": 65536, "max.block.ms": 2000}
        producer = self.opened(shmbus.Producer(self.config(settings)))
        producer.send("drive", "hello")
        self.switch(producer)
        producer.produce("drive", "x" * 65536)
        with self.raises(*OTHER_BUS):
            producer.produce("drive", "left")
        with self.raises(*OTHER_BUS):
            producer.close(BRIEF)

    def test_new_connection(self):
        """A program that opens while the socket leads nowhere belongs to the bus that comes."""
        self.relay.close()
        opening = in_thread(shmbus.Producer, self.config({"daemon.wait.ms": int(TIMEOUT * 1000)}))
        self.forward(self.second)
        self.opened(opening.result(TIMEOUT)).send("drive", "new")
        self.assertEqual(stored(self.second, "drive"), ["new"])

    def test_admin(self):
        admin = self.opened(shmbus.AdminClient(self.config(IMPATIENT)))
        self.switch(admin)
        with self.raises(*OTHER_BUS):
            admin.create_topic("new")
        with self.raises(*OTHER_BUS):
            admin.describe_group("viewer")

    def test_table(self):
        table = self.opened(shmbus.Table("params", self.config(IMPATIENT)))
        table["speed"] = "1"
        self.switch(table)
        with self.raises(*OTHER_BUS):
            table["speed"] = "2"
        with self.raises(*OTHER_BUS):
            table.add("count")
        with self.raises(*OTHER_BUS):
            table.sync(BRIEF)
        self.assertEqual(stored(self.second, "params"), [])

    def open_server(self, config):
        responder = self.opened(shmbus.Responder("arm", config))
        queue = self.opened(shmbus.Queue("arm", config))
        queue.poll(0)
        return responder, queue

    def submit(self, requester, value, timeout=FOR_EVER):
        def attempt():
            with contextlib.suppress(shmbus.NoRespondersError):
                return requester.submit(value, timeout=timeout)

        return harness.until(attempt, "a server")

    def test_requests(self):
        responder, queue = self.open_server({"socket.path": self.first.socket})
        requester = self.opened(shmbus.Requester("arm", self.config()))
        delivered = self.submit(requester, "delivered")
        job = queue.poll(TIMEOUT)

        self.switch(requester)
        with self.raises(*OTHER_BUS):
            requester.submit("late", timeout=BRIEF).result(TIMEOUT)
        with job:
            responder.reply(job.message, "done")

        self.switch_back()
        self.assertEqual(delivered.result(TIMEOUT).value(), b"done")
        self.assertEqual(stored(self.second, "arm"), [])

    def test_replies(self):
        responder, queue = self.open_server(self.config())
        requester = self.opened(shmbus.Requester("arm", {"socket.path": self.first.socket}))
        request = self.submit(requester, "x")
        job = queue.poll(TIMEOUT)

        self.switch(responder)
        responder.reply(job.message, "done")
        self.switch_back()
        self.assertEqual(request.result(TIMEOUT).value(), b"done")
        self.assertEqual(self.second.partitions("arm.replies")[0]["end_offset"], 0)

    def test_worker(self):
        queue = self.opened(shmbus.Queue("jobs", self.config()))
        queue.poll(TIMEOUT).accept()
        queue.commit(TIMEOUT)
        self.first.busctl("produce", "jobs", stdin="second\n")
        job = queue.poll(TIMEOUT)

        self.switch(queue)
        # The worker gives the job up 2 s after the disconnect, which a slow test may exceed.
        with self.assertRaises(shmbus.Error) as caught:
            job.accept()
            queue.commit(BRIEF)
        self.assertIn(caught.exception.name, (OTHER_BUS[0], "INVALID_RECORD_STATE"))

        self.assertIsNone(queue.poll(1))

        self.first.busctl("produce", "jobs", stdin="third\n")
        self.switch_back()
        self.assertIn(queue.poll(TIMEOUT).value(), (b"second", b"third"))

    def test_consumers(self):
        for mode in "all", "latest":
            with self.subTest(mode):
                settings = {"group.id": mode, "enable.auto.commit": False, "consume.mode": mode}
                consumer = self.opened(shmbus.Consumer(self.config({**IMPATIENT, **settings})))
                consumer.assign([shmbus.TopicPartition("lights", 0, shmbus.OFFSET_END)])
                consumer.position([shmbus.TopicPartition("lights", 0)])
                self.first.busctl("produce", "lights", stdin="on\n")
                message = consumer.poll(TIMEOUT)

                self.log.flush()
                self.switch(consumer)
                self.second.busctl("produce", "lights", stdin="foreign\n" * 5)
                with self.raises(*OTHER_BUS):
                    consumer.commit(message)
                self.assertIsNone(consumer.poll(1))

                self.switch_back()
                self.first.busctl("produce", "lights", stdin="off\n")
                self.assertEqual(consumer.poll(TIMEOUT).value(), b"off")
                consumer.close()

    def test_transaction(self):
        producer = self.opened(shmbus.Producer(self.config({"transactional.id": "pilot"})))
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("drive", "left")
        self.switch(producer)
        producer.produce("drive", "right")
        with self.raises(*OTHER_BUS):
            producer.commit_transaction(timeout=BRIEF)

        commit = in_thread(producer.commit_transaction)
        with self.assertRaises(concurrent.futures.TimeoutError):
            commit.result(1)  # several of the slices in which it waits
        self.switch_back()
        commit.result(TIMEOUT)
        self.assertEqual(self.first.busctl("consume", "-e", "drive").stdout, "left\nright\n")
        self.assertEqual(stored(self.second, "drive"), [])

    def test_locks(self):
        holder = shmbus.Lock("arm", self.config(), ttl=600)
        waiter = shmbus.Lock("leg", self.config(IMPATIENT))
        holder.acquire()
        self.switch(waiter)
        with self.raises(*OTHER_BUS):
            waiter.acquire(BRIEF)
        self.assertTrue(holder.held)

        self.switch_back()
        holder.release()

    def test_only_first_connection_breaks(self):
        """The other connections of a client still reach the first bus, and may go on using it."""
        queue = self.opened(shmbus.Queue("jobs", self.config()))
        queue.poll(TIMEOUT).accept()
        queue.commit(TIMEOUT)

        first_connection = self.relay.ends[0]
        self.forward(self.second)
        first_connection.shutdown(socket.SHUT_RDWR)
        harness.until(lambda: self.warnings(queue), "the warning")
        self.assertIsNone(queue.poll(1))

    def test_both_forwarded(self):
        """A client stays with the first bus while that is connected, also with new connections."""
        consumer = self.opened(shmbus.Consumer(self.config({"group.id": "viewer"})))
        self.forward(self.second)
        with self.raises(*OTHER_BUS):
            consumer.subscribe(["imu"])


class OtherClusterTest(RestoredBusTest):
    """The buses share only the names of their topics, and their clients look leaders up."""

    def new_bus(self):
        address = ".".join(str(random.randrange(2, 255)) for _ in range(3))
        return super().new_bus(**{"cluster.listener": f"127.{address}:9192"})

    def start_second(self):
        self.fill(self.second)
