# SPDX-License-Identifier: Apache-2.0
"""Tests zero-copy values and loans, and that no use of them shows or changes the wrong bytes."""

import contextlib
import ctypes
import gc
import itertools
import os
import pathlib
import pickle
import re
import resource
import signal

from support import SETTINGS, TIMEOUT, BusTest, harness, in_thread, need, shmbus

import cluster


def mapped_file(address):
    """Returns the name of the file that is mapped at an address, or ""."""
    for line in pathlib.Path("/proc/self/maps").read_text().splitlines():
        fields = line.split(maxsplit=5)
        start, end = (int(word, 16) for word in fields[0].split("-"))
        if start <= address < end:
            return "".join(fields[5:])
    raise AssertionError("the address is not mapped")


def address_of(view):
    return ctypes.addressof(ctypes.c_char.from_buffer(view))


def numbered(count, size):
    return [b"%0*d" % (size, n) for n in range(count)]


class ViewTest(BusTest):
    def test_numpy_reads_the_log_in_place(self):
        need("numpy")
        import numpy

        self.topic = self.create_topic(config={"max.message.bytes": "8m", "segment.bytes": "16m"})
        sent = numpy.arange(1 << 20, dtype="u4")
        self.producer().send(self.topic, sent)

        with self.reader(zero_copy=True) as consumer:
            # Unlike frombuffer(), this keeps no export of the buffer.
            array = numpy.ndarray(sent.shape, "u4", consumer.poll(TIMEOUT).value())
        gc.collect()

        self.assertIn(f"/{self.topic}-0/", mapped_file(array.ctypes.data))
        self.assertTrue((array == sent).all())
        self.assertRaises(ValueError, array.fill, 0)
        self.assertRaises(ValueError, array.setflags, write=True)

    def test_views_survive_polls_and_the_close(self):
        values = numbered(300, 101)
        for codec, alignment in itertools.product(("none", "zstd"), (1, 16)):
            with self.subTest(codec=codec, alignment=alignment):
                self.topic = self.create_topic()
                with self.producer({"compression.type": codec, "batch.size": 1000}) as producer:
                    producer.produce_many(self.topic, values + [None, b""])
                with self.reader({"value.alignment": alignment}, zero_copy=True) as consumer:
                    messages = list(itertools.islice(consumer, 302))

                self.assertEqual([m.value() for m in messages], values + [None, b""])
                self.assertTrue(messages[0].value().readonly)
                self.assertEqual(pickle.loads(pickle.dumps(messages[0])).value(), values[0])

    def test_a_view_keeps_a_deleted_segment_until_it_is_dropped(self):
        values = numbered(30, 100000)
        self.fill(*values)
        with self.reader(zero_copy=True) as consumer:
            views = [message.value()[1:] for message in self.read(consumer, 30)]

        self.admin.delete_topic(self.topic)
        directory = self.bus.partition_dir(self.topic)
        harness.until(lambda: not directory.exists(), "the deletion")
        self.assertEqual(views, [value[1:] for value in values])

        in_thread(views.clear).result(TIMEOUT)
        self.assertNotIn(str(directory), pathlib.Path("/proc/self/maps").read_text())

    def check_held_limit(self, bus, topic, producer, consumer):
        """Keeps a slice of each frame. Four frames fill a segment of 1 MiB."""

        def next_slice(number):
            producer.send(topic, b"%-250000d" % number)
            return consumer.poll(TIMEOUT).value()[:8]

        def is_copy(view):
            return isinstance(view.obj, bytes)

        def reports():
            clients = [c for c in bus.json("client", "list") if c["pid"] == os.getpid()]
            rows = [t for c in clients for t in c["topics"] if t["topic"] == topic]
            lines = bus.busctl("health", check=False).stdout.splitlines()
            held = [row["held_bytes"] for row in rows if row["access"] == "read"]
            return held, any(f"pid {os.getpid()} " in x and f" {topic}-0 " in x for x in lines)

        slices = [next_slice(number) for number in range(40)]
        self.assertEqual(slices, [b"%-8d" % number for number in range(40)])
        self.assertEqual(list(map(is_copy, slices)), sorted(map(is_copy, slices)))
        self.assertIn(sum(not is_copy(view) for view in slices), range(13, 17))
        harness.until(lambda: reports() == ([4 << 20], True), "the reports", detail=reports)

        slices.clear()
        self.assertFalse(is_copy(next_slice(0)))
        harness.until(lambda: reports() == ([0], False), "the next reports", detail=reports)

    def test_views_keep_few_segments_of_a_memory_topic(self):
        self.topic = "frames"
        self.bus.busctl("topic", "create", self.topic, "--memory", "4m")
        self.check_held_limit(self.bus, self.topic, self.producer(), self.reader(zero_copy=True))

    def test_views_keep_few_segments_of_a_mirror(self):
        with cluster.Cluster(2, settings={**SETTINGS, "mirror.bytes": "4m"}) as brokers:
            leader, other = brokers
            leader.busctl("topic", "create", "mirrored", "-r", 1)
            producer = shmbus.Producer({"socket.path": leader.socket, "acks": 1})
            consumer = shmbus.Consumer({"socket.path": other.socket}, zero_copy=True)
            with producer, consumer:
                consumer.assign([shmbus.TopicPartition("mirrored", 0, 0)])

                def is_mirrored():
                    producer.send("mirrored", b"")
                    return consumer.poll(TIMEOUT) and consumer.path("mirrored", 0).kind == "direct"

                harness.until(is_mirrored, "the mirror")
                self.check_held_limit(other, "mirrored", producer, consumer)

    def test_the_limit_counts_files_and_outlasts_the_consumer(self):
        self.topic = "ring"
        self.bus.busctl("topic", "create", self.topic, "--memory", "4m")
        producer, views = self.producer(), []
        for _ in range(2):
            producer.send(self.topic, bytes(900000))

        for offset in (0, 0, 1):
            with self.consumer({"max.held.segments": 1}, zero_copy=True) as consumer:
                consumer.assign([self.at(offset)])
                views.append(consumer.poll(TIMEOUT).value())
        self.assertEqual([isinstance(view.obj, bytes) for view in views], [False, False, True])

    def test_a_record_larger_than_any_request_can_be_fetched(self):
        size = 101 << 20
        with cluster.Cluster(2, settings=SETTINGS) as brokers:
            leader, other = brokers
            limits = "-c", "max.message.bytes=128m", "-c", "segment.bytes=128m"
            leader.busctl("topic", "create", "huge", "-r", 1, *limits)

            with shmbus.Producer({"socket.path": leader.socket, "acks": 1}) as producer:
                producer.send("huge", bytes(size))

            with shmbus.Consumer({"socket.path": other.socket}, zero_copy=True) as consumer:
                consumer.assign([shmbus.TopicPartition("huge", 0, 0)])
                self.assertEqual(len(consumer.poll(TIMEOUT).value()), size)
                self.assertEqual(consumer.path("huge", 0).kind, "broker")

    def test_views_survive_a_truncation_in_a_cluster(self):
        """One consumer reads in place and one fetches. The leader's log is then cut under them."""
        with cluster.Cluster(3, settings=SETTINGS) as brokers:

            def config(broker):
                return {"socket.path": broker.socket, "acks": "all"}

            settings = {"unclean.leader.election.enable": True, "min.insync.replicas": 1}
            with shmbus.AdminClient(config(brokers.node(1))) as admin:
                admin.create_topic("t", 1, 2, settings)
                replicas = admin.describe_topic("t").partitions[0].replicas
            brokers.wait_healthy()
            leader = brokers.leader("t")
            (follower,) = [brokers.node(n) for n in replicas if brokers.node(n) is not leader]
            (other,) = brokers.others(leader, follower)

            follower.kill()
            brokers.wait_isr("t", [leader])
            lost, later = numbered(20, 5000), [b"z" * 5000] * 40
            with shmbus.Producer(config(leader)) as producer:
                for value in lost:
                    with producer.loan("t", len(value)) as loan:
                        loan.value[:] = value

            consumers, views = [], []
            for broker, kind in ((leader, "direct"), (other, "broker")):
                consumer = self.consumer(config(broker), zero_copy=True)
                consumer.assign([shmbus.TopicPartition("t", 0, 0)])
                views += [message.value() for message in self.read(consumer, 20)]
                self.assertEqual(consumer.path("t", 0).kind, kind)
                consumers.append(consumer)

            leader.kill()
            follower.start()
            brokers.leader("t", other_than=leader)
            with shmbus.Producer(config(follower)) as producer:
                producer.produce_many("t", later)

            leader.start()
            brokers.wait_healthy()

            for consumer in consumers:
                self.assertEqual([message.value() for message in self.read(consumer, 40)], later)
                consumer.close()
            self.assertEqual(views, lost + lost)


class LoanTest(BusTest):
    def test_a_loan_writes_the_log_in_place(self):
        producer = self.producer()
        with producer.loan(self.topic, 10000, b"k", timestamp=5, headers={"h": b"v"}) as loan:
            self.assertIn(f"/{self.topic}-0/", mapped_file(address_of(loan.value)))
            self.assertEqual(address_of(loan.value) % 16, 0)
            loan.value[:] = b"a" * 10000
        self.assertEqual(loan.delivery, shmbus.Delivery(0, 0, 5))

        message = self.reader().poll(TIMEOUT)
        self.assertEqual((message.key(), message.headers()), (b"k", [("h", b"v")]))
        self.assertEqual(message.value(), b"a" * 10000)

    def test_loans_without_a_key_are_spread(self):
        for direct in "auto", "never":
            producer, topic = self.producer({"direct": direct}), self.create_topic(3)
            partitions = []
            for _ in range(6):
                with producer.loan(topic, 10000) as loan:
                    pass
                partitions.append(loan.delivery.partition)
            self.assertEqual(sorted(partitions), [0, 0, 1, 1, 2, 2])

    def test_the_thread_of_a_loan_does_not_block_faults(self):
        producer, tasks = self.producer(), pathlib.Path("/proc/self/task")
        before = set(tasks.iterdir())
        with producer.loan(self.topic, 10000):
            statuses = [(task / "status").read_text() for task in set(tasks.iterdir()) - before]

        masks = [int(re.search(r"SigBlk:\s*(\w+)", status)[1], 16) for status in statuses]
        self.assertEqual({mask >> (signal.SIGSEGV - 1) & 1 for mask in masks}, {0})

    def test_large_loans_cause_no_page_faults_after_a_lap(self):
        if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (5, 13):
            self.skipTest("the kernel cannot move the page tables of a shared mapping")

        self.topic = self.create_topic(memory_bytes="16m")
        producer, frame, faults = self.producer(), b"f" * (1 << 20), []
        for _ in range(3):
            before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
            for _ in range(12):
                with producer.loan(self.topic, len(frame)) as loan:
                    view = loan.value  # outlives the loan; a copy for it would fault
                    view[:] = frame
            faults.append(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)

        self.assertLess(max(faults[1:]), faults[0] / 10)  # the threads of the loans cause a few
        maps = pathlib.Path("/proc/self/maps").read_text()
        self.assertEqual(maps.count(f"/{self.topic}-0/") - maps.count(f"{self.topic}-0/writers"), 4)

        loan = producer.loan(self.topic, len(frame))
        view = loan.value
        view[:] = frame
        loan.commit()
        view[0] = 0

        consumer = self.consumer()
        consumer.assign([self.at(loan.delivery.offset)])
        self.assertEqual(consumer.poll(TIMEOUT).value(), frame)

    def test_views_cannot_reach_the_log_after_the_end(self):
        for direct in ("auto", "never"):
            with self.subTest(direct=direct):
                self.topic = self.create_topic()
                producer, views = self.producer({"direct": direct}), []
                ends = shmbus.Loan.commit, shmbus.Loan.abort, lambda loan: loan.commit(5)

                for letter, end in zip(b"abc", ends):
                    loan = producer.loan(self.topic, 9000)
                    views.append(loan.value)
                    views[-1][:] = bytes([letter]) * 9000
                    end(loan)

                producer.send(self.topic, b"d" * 9000)
                producer.close()
                del loan

                self.assertEqual(views, [bytes(9000)] * 3)
                for view in views:
                    view[:] = b"z" * 9000
                self.assertEqual(self.values(), [b"a" * 9000, b"ccccc", b"d" * 9000])

    def test_an_array_without_an_export_is_detached_too(self):
        need("numpy")
        import numpy

        with self.producer().loan(self.topic, 3) as loan:
            array = numpy.ndarray(3, "u1", loan.value)
            array.fill(ord("a"))

        del loan
        array += 1
        self.assertEqual((bytes(array), self.values()), (b"\1\1\1", [b"aaa"]))

    def test_a_loan_ends_on_any_thread_or_by_itself(self):
        producer = self.producer()
        loan = in_thread(producer.loan, self.topic, 1).result(TIMEOUT)
        loan.value[0] = ord("a")
        loan.commit()

        dropped = [producer.loan(self.topic, 1)]
        in_thread(dropped.clear).result(TIMEOUT)
        with self.assertRaises(ZeroDivisionError), producer.loan(self.topic, 1):
            1 / 0
        producer.loan(self.topic, 0).commit()

        loan = producer.loan(self.topic, 1)
        view = loan.value
        in_thread(producer.close).result(TIMEOUT)
        view[0] = 1
        with self.raises("WRONG_STATE", "the loan has ended"):
            loan.commit()

        self.assertEqual(self.values(), [b"a", b""])

    def test_other_calls_during_a_loan(self):
        producer, topic = self.producer(), self.topic
        with producer.loan(topic, 1) as loan:
            for call in (producer.flush, lambda: producer.send(topic), lambda: producer.send("t")):
                with self.raises("WRONG_STATE", "open loan"):
                    call()
            with self.raises("WRONG_STATE", "open loan"):
                producer.loan(topic, 1)
            sender = in_thread(producer.send, topic, b"b")
            self.assertRaises(ValueError, loan.commit, 2)
            loan.value[0] = ord("a")
        sender.result(TIMEOUT)

        for call in (loan.commit, lambda: loan.value):
            with self.raises("WRONG_STATE", "the loan has ended"):
                call()

        self.assertRaises(ValueError, producer.loan, topic, -1)
        with self.raises("MESSAGE_TOO_LARGE"):
            producer.loan(topic, 1 << 31)

        self.assertEqual(producer.send(topic, b"c").offset, 2)
        self.assertEqual(self.values(), [b"a", b"b", b"c"])

    def test_a_revoked_loan_raises(self):
        loan = self.producer().loan(self.topic, 4)
        self.producer().send(self.topic, b"next")
        loan.value[:] = b"late"

        with self.raises("EVICTED"):
            loan.commit()
        self.assertEqual(self.values(), [b"next"])

    def test_objects_may_be_collected_in_any_order(self):
        self.fill(b"x")

        def count_descriptors():
            return len(os.listdir("/proc/self/fd"))

        gc.collect()
        before = count_descriptors()

        for order in itertools.permutations(range(4)):
            producer = shmbus.Producer(self.config())
            consumer = shmbus.Consumer(self.config(), zero_copy=True)
            consumer.assign([self.at(0)])
            loan = producer.loan(self.topic, 1)
            objects = [producer, loan, loan.value, (consumer, consumer.poll(TIMEOUT).value())]
            loan.cycle = loan if order[0] % 2 else None
            del producer, consumer, loan

            for index in order:
                objects[index] = None
                gc.collect(0)
            gc.collect()

        harness.until(lambda: count_descriptors() <= before, "the release of all descriptors")
        self.assertEqual(self.values(), [b"x"])

    def test_internal_types_cannot_be_instantiated(self):
        self.fill(b"x")
        with self.producer().loan(self.topic, 1) as loan:
            views = loan.value, self.reader(zero_copy=True).poll(TIMEOUT).value()
        for view in views:
            self.assertRaises(TypeError, type(view.obj))
            self.assertRaises(TypeError, object.__new__, type(view.obj))


class MissingFileTest(BusTest):
    def segments(self):
        return sorted(self.bus.partition_dir(self.topic).glob("0*.log"))

    @contextlib.contextmanager
    def reports_skip(self, consumer):
        with self.assertLogs("shmbus", "WARNING") as logs:
            yield
            self.assertIsNone(consumer.poll(0))  # a poll logs the warnings of the previous one
        self.assertIn("skipped offsets", str(logs.output))

    def wait_for_recovery(self):
        self.bus.busd.wait_for_line(f"{self.topic}-0: recovered")

    def test_a_fault_in_a_loan_fails_the_commit(self):
        for size in (50000, 500000):
            self.topic = self.create_topic()
            producer = self.producer()
            with self.assertRaises(shmbus.Error), producer.loan(self.topic, size) as loan:
                os.truncate(self.segments()[0], 0)
                loan.value[:] = b"x" * size

            self.wait_for_recovery()
            producer.send(self.topic, b"next")
            self.assertEqual(self.values(), [b"next"])

    def test_a_send_waits_for_the_rebuild(self):
        for direct in ("require", "never"):
            self.topic = self.create_topic()
            producer = self.producer({"direct": direct, "acks": 1})
            producer.send(self.topic, b"lost")

            os.truncate(self.segments()[0], 0)
            producer.send(self.topic, b"next")
            self.assertEqual(self.read(self.reader(), 1)[0].value(), b"next")

    def read_with_fault(self, consumer):
        """Returns a message whose value has been read as zeros."""
        self.fill(b"x" * 200000)
        message = consumer.poll(TIMEOUT)
        os.truncate(self.segments()[0], 0)
        self.assertEqual(bytes(message.value()), bytes(200000))
        return message

    def test_a_record_from_a_failed_mapping_is_not_committed(self):
        settings = {"group.id": self.topic, "enable.auto.commit": False}
        consumer = self.reader(settings, zero_copy=True)
        self.read_with_fault(consumer)

        with self.raises("CORRUPT_MESSAGE", "offset 0 on"):
            consumer.commit(asynchronous=False)
        with self.raises("CORRUPT_MESSAGE", "offset 0 on"):
            consumer.poll(TIMEOUT)

        self.wait_for_recovery()
        self.fill(b"next")
        with self.reports_skip(consumer):
            self.assertEqual(consumer.poll(TIMEOUT).offset(), 1)

    def test_a_job_from_a_failed_mapping_is_not_accepted(self):
        queue = shmbus.Queue(self.topic, config=self.config(), zero_copy=True)
        self.addCleanup(queue.close)
        job = self.read_with_fault(queue)

        with self.raises("CORRUPT_MESSAGE", "zeros"):
            job.accept()
        with self.raises("CORRUPT_MESSAGE", "zeros"):
            queue.commit()

    def test_a_consumer_in_a_truncated_segment_continues(self):
        producer = self.producer()
        for value in numbered(15, 100000):
            producer.send(self.topic, value)
        consumer = self.reader()
        self.read(consumer, 1)

        os.truncate(self.segments()[0], 350000)
        with self.reports_skip(consumer):
            offsets = [message.offset() for message in self.read(consumer, 7)]
        self.assertEqual(offsets, [1, 2, *range(10, 15)])

    def cut_in(self, value):
        """Truncates the first segment in the middle of a value. Its page raises no SIGBUS."""
        path = self.segments()[0]
        os.truncate(path, path.read_bytes().index(value) + len(value) // 2)

    def test_a_truncated_record_is_not_returned(self):
        values = [letter.encode() * 100 for letter in "abcde"]
        for is_one_batch in (False, True):
            self.topic = self.create_topic()
            consumer = self.reader({"check.crcs": "auto"})
            self.assertIsNone(consumer.poll(0))  # it verifies no CRC of later records
            for batch in [values] if is_one_batch else [[value] for value in values]:
                self.bus.busctl("produce", self.topic, stdin=b"\n".join(batch).decode() + "\n")
            self.read(consumer, 1)

            self.cut_in(values[1])
            self.assertIsNone(consumer.poll(0))

            self.wait_for_recovery()
            self.fill(b"next")
            self.assertEqual(consumer.poll(TIMEOUT).value(), b"next")

    def test_the_newest_batch_is_not_returned_after_a_truncation(self):
        in_place = [(True, b"a", size) for size in (100, 9000)]
        cases = itertools.product([*in_place, (False, bytes(9), 100)], (False, True))
        for (zero_copy, first, size), appends in cases:
            self.topic = self.create_topic()
            producer, consumer = self.producer(), self.reader(zero_copy=zero_copy)
            self.assertIsNone(consumer.poll(0))
            producer.send(self.topic, first)
            self.read(consumer, 1)

            producer.send(self.topic, b"b" * size + b"last bytes")
            self.cut_in(b"last bytes")
            if appends:
                producer.send(self.topic, b"next")
            message = consumer.poll(0)

            self.wait_for_recovery()
            self.fill(b"next")
            self.assertEqual(bytes((message or consumer.poll(TIMEOUT)).value()), b"next")

    def test_an_append_does_not_hide_a_truncation(self):
        for call in ("commit", "poll"):
            self.topic = self.create_topic()
            settings = {"group.id": self.topic, "enable.auto.commit": False}
            producer, consumer = self.producer({"acks": 1}), self.reader(settings, zero_copy=True)
            self.assertIsNone(consumer.poll(0))
            producer.send(self.topic, bytes(9))
            self.read(consumer, 1)

            with self.bus.paused():  # or busd might notice before the append
                producer.send(self.topic, b"b" * 100)
                self.cut_in(b"b" * 100)
                producer.send(self.topic, b"next")
                self.read(consumer, 2)
                if call == "commit":
                    with self.raises("CORRUPT_MESSAGE", "offset 1 on"):
                        consumer.commit(asynchronous=False)

            self.wait_for_recovery()
            with self.raises("CORRUPT_MESSAGE", "offset 1 on"):
                consumer.poll(TIMEOUT)

    def test_verified_records_outlast_their_file(self):
        for size, count in (100, 3), (200000, 1):
            self.topic = self.create_topic()
            producer, values = self.producer(), list(numbered(count, size))
            for value in values:
                producer.send(self.topic, value)

            settings = {"check.crcs": True}
            queue = shmbus.Queue(self.topic, config=self.config(settings), zero_copy=True)
            self.addCleanup(queue.close)
            messages = self.read(self.reader(settings, zero_copy=True), count)
            messages += queue.consume(count, TIMEOUT)

            os.truncate(self.segments()[0], 0)
            self.assertEqual([bytes(message.value()) for message in messages], values * 2)
            messages[-1].accept()
            try:
                queue.commit()
            except shmbus.Error as error:
                # busd may notice the truncation first, and then drops the job. Only that is a
                # reason to fail; the worker itself must have no doubt about a verified record.
                self.assertEqual(error.name, "INVALID_RECORD_STATE")
                self.wait_for_recovery()

    def test_a_record_in_the_last_page_is_not_committed(self):
        settings = {"group.id": self.topic, "enable.auto.commit": False}
        consumer = self.reader(settings, zero_copy=True)
        queue = shmbus.Queue(self.topic, self.config(), group=f"{self.topic}.q", zero_copy=True)
        self.addCleanup(queue.close)

        self.fill(b"x" * 100)
        self.read(consumer, 1)
        job = queue.poll(TIMEOUT)

        self.cut_in(b"x" * 100)
        with self.raises("CORRUPT_MESSAGE", "offset 0 on"):
            consumer.commit(asynchronous=False)
        for call in (job.accept, queue.commit):
            with self.raises("CORRUPT_MESSAGE", "offset 0 on"):
                call()

    def test_a_held_record_of_an_earlier_segment_is_not_committed(self):
        for is_released in (False, True):
            self.topic = self.create_topic()
            settings = {"group.id": self.topic, "enable.auto.commit": False}
            consumer = self.reader(settings, zero_copy=True)
            self.fill(b"a" * 600000)
            self.fill(b"b" * 600000)
            messages = self.read(consumer, 2)

            os.truncate(self.segments()[0], 600000)
            self.assertEqual(messages[0].value()[-1], 0)
            if is_released:
                messages.clear()

            with self.raises("CORRUPT_MESSAGE", "offset 0 on"):
                consumer.commit(asynchronous=False)
            with self.raises("CORRUPT_MESSAGE", "offset 0 on"):
                consumer.poll(TIMEOUT)

            self.assertEqual(consumer.poll(TIMEOUT).offset(), 1)
            consumer.commit(asynchronous=False)

    def test_transactions_keep_their_status_without_the_active_segment(self):
        writers = [self.producer({"acks": "all", "transactional.id": self.topic + n}) for n in "ac"]
        with writers[1].transaction(), self.assertRaises(KeyError), writers[0].transaction():
            for writer, value in zip(writers, (b"aborted", b"committed")):
                writer.send(self.topic, value)
                writer.flush()
            self.fill(b"x" * 600000)
            self.fill(b"y" * 600000)
            raise KeyError
        self.read(self.reader(), 3)  # both markers are written
        harness.until(lambda: len(self.segments()) == 2, "the names of the segments")

        self.segments()[1].unlink()
        self.reader()  # busd notices the loss before it next saves the transactions
        self.wait_for_recovery()

        with writers[0].transaction():
            writers[0].send(self.topic, b"next")
        for _ in range(2):
            lines = self.bus.busctl("consume", "-c", 3, self.topic).stdout.split()
            self.assertEqual([line[0] for line in lines], list("cxn"))
            self.assertEqual(self.bus.stop(), 0)
            self.bus.start()

    def test_records_stay_aborted_without_their_marker(self):
        writer = self.producer({"acks": "all", "transactional.id": self.topic})
        with self.assertRaises(KeyError), writer.transaction():
            for _ in range(2):
                writer.send(self.topic, b"a" * 600000)
            raise KeyError
        with writer.transaction():
            writer.send(self.topic, b"c" * 600000)

        harness.until(lambda: len(self.segments()) == 3, "the names of the segments")
        self.segments()[1].unlink()

        consumer = self.reader({"isolation.level": "read_committed"})
        with self.reports_skip(consumer):
            message = consumer.poll(TIMEOUT)
        self.assertEqual(message.value()[:1], b"c")
