# SPDX-License-Identifier: Apache-2.0
"""Tests the clients that open themselves again in a forked child. tests/bindings/web.py has real
web servers."""

import textwrap

from support import BusTest, in_thread, shmbus

# Like uWSGI, in_child() forks without Python's fork handlers.
PROLOGUE = """
import asyncio, ctypes, multiprocessing, os, threading, traceback, warnings
warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

def in_child(function, fork=ctypes.PyDLL(None).fork):
    if (pid := fork()) == 0:
        try:
            function()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0, function

def fails(name, function):
    try:
        function()
    except shmbus.Error as error:
        assert error.name == name, error
    else:
        raise AssertionError(function)
"""


class ForkTest(BusTest):
    def run_code(self, code):
        done = self.run_program(*self.script(PROLOGUE + textwrap.dedent(code)))
        self.assertEqual(done.stderr, "")

    def serve(self):
        """Starts an echo server. Its service has the name of the topic and a "2"."""
        server = shmbus.Server(self.topic + "2", self.config())
        self.addCleanup(in_thread(server.run, lambda request: request.value()).result)
        self.addCleanup(server.stop)

    def test_each_method_may_be_the_first(self):
        self.serve()
        self.run_code(
            """
            producer, admin = shmbus.Producer({"acks": 1}), shmbus.AdminClient()
            requester = shmbus.Requester(topic + "2")
            producer.send(topic, "parent"), requester.submit("parent", timeout=None).result()

            for expression in (
                "producer.produce(topic, 'produce') is None",
                "producer.produce_many(topic, ['many']) is None",
                "producer.send(topic, 'send')",
                "asyncio.run(producer.send_async(topic, 'async'))",
                "producer.loan(topic, 0).commit()",
                "producer.partitions(topic) == 1",
                "producer.path(topic, 0)",
                "producer.close_topic(topic) is None",
                "producer.counters()['records'] == 0",
                "producer.poll() == producer.poll(0.001) == 0",
                "producer.flush() == asyncio.run(producer.flush_async()) == len(producer) == 0",
                "producer.connected and requester.connected and admin.connected",
                "not producer.closed and not admin.closed",
                "requester.request('a', timeout=None).value() == b'a'",
                "requester.submit('b', timeout=None).result().value() == b'b'",
                "asyncio.run(requester.request_async('c', timeout=None)).value() == b'c'",
                "topic in admin.list_topics()",
            ):
                in_child(lambda: exec(f"assert {expression}, expression"))
            producer.send(topic, "last")
        """
        )

        self.assertEqual(b" ".join(self.values()), b"parent produce many send async  last")

    def test_the_parent_keeps_its_records_and_callbacks(self):
        self.run_code(
            """
            reports = []
            report = lambda _, message: reports.append(message.value())
            producer = shmbus.Producer({"linger.ms": 600000, "on_delivery": report})
            producer.produce(topic, "parent")

            def send(value):
                reports.clear()
                assert len(producer) == 0
                producer.produce(topic, value)
                producer.flush()
                assert reports == [value], reports

            in_child(lambda: (send("child"), in_child(lambda: send("grandchild"))))
            producer.close()
            assert reports == ["parent"], reports
        """
        )

        self.assertEqual(self.values(), [b"child", b"grandchild", b"parent"])

    def test_threads_share_one_opening_although_the_parent_held_the_locks(self):
        self.serve()
        self.admin.create_topic(self.topic + "3", 1)
        self.run_code(
            """
            producer, requester = shmbus.Producer({"acks": 1}), shmbus.Requester(topic + "2")
            is_holding = threading.Event()

            def hold():
                loan = producer.loan(topic + "3", 1)
                with loan, producer._open_lock.get(), producer._worker._lock:
                    with requester._lock, requester._starter._lock:
                        is_holding.set()
                        threading.Event().wait()

            def use():
                start.wait()
                asyncio.run(producer.send_async(topic, "a"))
                producer.send(topic, "b")

            def child():
                threads = [threading.Thread(target=use) for _ in range(8)]
                [thread.start() for thread in threads], [thread.join() for thread in threads]
                assert producer.counters()["records"] == 16
                assert asyncio.run(requester.request_async("c", timeout=None)).value() == b"c"

            start = threading.Barrier(8)
            threading.Thread(target=hold, daemon=True).start()
            is_holding.wait()
            in_child(child, os.fork)
        """
        )

        self.assertEqual(sorted(self.values()), [b"a"] * 8 + [b"b"] * 8)

    def test_tasks_keep_their_order_and_the_event_loop_does_not_open(self):
        self.run_code(
            """
            class Producer(shmbus.Producer):
                def _open(self, connection):
                    openers.append(threading.current_thread().name)
                    super()._open(connection)

            async def send():
                await asyncio.gather(*(producer.send_async(topic, str(n)) for n in range(50)))
                assert openers == ["MainThread", "shmbus"], openers

            openers = []
            producer = Producer()
            in_child(lambda: asyncio.run(send()))
        """
        )

        self.assertEqual(self.values(), [b"%d" % n for n in range(50)])

    def test_a_pool_sends_to_the_bus_of_its_parent(self):
        self.run_code(
            """
            directory, os.environ["BUS_SOCKET"] = os.path.split(os.environ["BUS_SOCKET"])
            os.chdir(directory)
            producer = shmbus.Producer()
            os.chdir("/")
            del os.environ["BUS_SOCKET"]

            def send(value):
                producer.produce(topic, value)

            with multiprocessing.get_context("fork").Pool(2) as pool:
                pool.map(send, "abcd", 1)
        """
        )

        self.assertEqual(sorted(self.values()), [b"a", b"b", b"c", b"d"])

    def test_a_failed_opening_is_repeated(self):
        self.run_code(
            """
            link = os.environ["BUS_SOCKET"] + "2"
            os.symlink(os.environ["BUS_SOCKET"], link)
            producer = shmbus.Producer({"socket.path": link})
            patient = shmbus.Producer({"socket.path": link, "daemon.wait.ms": -1})
            os.unlink(link)

            def child():
                fails("DAEMON_UNAVAILABLE", lambda: producer.send(topic, "lost"))
                fails("DAEMON_UNAVAILABLE", lambda: asyncio.run(producer.send_async(topic, "lost")))
                assert not patient.connected and patient.flush() == 0
                patient.close()

                os.symlink(os.environ["BUS_SOCKET"], link)
                producer.send(topic, "stored")

            in_child(child)
        """
        )

        self.assertEqual(self.values(), [b"stored"])

    def test_closed_and_transactional_clients_do_not_open(self):
        self.run_code(
            """
            producer, admin = shmbus.Producer(), shmbus.AdminClient()
            requester = shmbus.Requester(topic)
            transactional = shmbus.Producer({"transactional.id": topic})

            def close_and_use():
                producer.close(), admin.close(), requester.close()
                use_closed()

            def use_closed():
                assert producer.closed and admin.closed and not requester.connected
                for call in lambda: producer.send(topic), admin.list_topics, requester.request:
                    fails("WRONG_STATE", call)

            in_child(lambda: fails("WRONG_STATE", transactional.begin_transaction))
            in_child(close_and_use)
            producer.send(topic)
            close_and_use()
            in_child(use_closed)
        """
        )
