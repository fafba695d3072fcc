# SPDX-License-Identifier: Apache-2.0
"""Tests shmbus.testing, its fixture and its guide. tests/system/cli/sandbox.py tests the tool."""

import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
from unittest import mock

from support import BUILD, PACKAGE_PATH, SOURCE, BusTest, harness, in_thread, need, shmbus

Broker = shmbus.testing.Broker


class BrokerTest(BusTest):
    def spawn(self, code):
        """Starts a script that prints a socket. Returns its process, and the socket's directory."""
        options = {"env": self.environment(), "stdin": subprocess.PIPE, "preexec": os.setsid}
        process = self.bus.spawn(self.script(code), "test", **options)
        self.addCleanup(process.popen.stdin.close)
        return process, pathlib.Path(process.wait_for_line("^(.*)/bus.sock$")[1])

    def test_clients_and_children_use_it_through_a_restart(self):
        with Broker() as broker, shmbus.Producer() as producer:
            directory = pathlib.Path(broker.socket_path).parent
            code = "shmbus.AdminClient().create_topic('t')"
            self.run_program(*self.script(code), env={**os.environ, "PYTHONPATH": PACKAGE_PATH})
            producer.send("t", b"before")

            broker.restart()
            self.assertEqual(producer.send("t", b"after").offset, 1)
            self.assertEqual(broker.log().count("ready in"), 2)
            socket.create_connection(broker.kafka_address.split(":")).close()
        self.assertFalse(directory.exists())

    def test_kept_clients_move_to_each_broker_and_never_to_the_host(self):
        def use_clients():
            admin.create_topic(self.topic)
            self.assertEqual(producer.send(self.topic).offset, 0)
            with shmbus.AdminClient() as own, shmbus.Server("echo") as server:
                self.assertEqual(own.watermarks(self.topic, 0), (0, 1))
                in_thread(server.run, lambda _: b"here")
                self.assertEqual(requester.submit(timeout=None).result().value(), b"here")

        with mock.patch.dict(os.environ, BUS_SOCKET=str(self.bus.socket)):
            with Broker():
                producer, admin = shmbus.Producer(), shmbus.AdminClient()
                requester = shmbus.Requester("echo")
                use_clients()

            for call in lambda: producer.send(self.topic), admin.list_topics, requester.request:
                with self.raises("WRONG_STATE", "test broker that has ended"):
                    call()
            with Broker(), producer, admin, requester:
                use_clients()

        self.assertEqual(self.values(), [])

    def test_a_client_of_the_host_spends_the_test_on_its_bus(self):
        with mock.patch.dict(os.environ, BUS_SOCKET=str(self.bus.socket)):
            producer, chosen = shmbus.Producer({"linger.ms": 600000}), self.producer()
            producer.produce(self.topic, "before")

            with Broker(), shmbus.AdminClient() as outer:
                outer.create_topic(self.topic)
                producer.send(self.topic, "during")
                chosen.send(self.topic, "chosen")
                with Broker():
                    self.assertEqual(outer.watermarks(self.topic, 0), (0, 1))

            with producer:
                producer.send(self.topic, "after")

        self.assertEqual(self.values(), [b"before", b"chosen", b"after"])

    def test_the_other_clients_end_with_their_broker(self):
        with self.warns(), Broker() as broker:
            producer, responder = shmbus.Producer(broker.config), shmbus.Responder("t")
            transactional = shmbus.Producer({"transactional.id": "id"})
            consumer, queue, server = shmbus.Consumer(), shmbus.Queue("t"), shmbus.Server("s")
            running = in_thread(server.run, lambda _: None)
            shmbus.Requester("s").request(timeout=None)

        running.result(harness.TIMEOUT_S)
        with Broker():
            sends = [lambda: producer.send("t"), lambda: responder.reply(shmbus.Message("t"))]
            for call in *sends, transactional.begin_transaction, consumer.poll, queue.poll:
                with self.raises("WRONG_STATE"):
                    call()

    def test_each_send_of_another_process_fails_after_its_end(self):
        # The timeouts outlast the test, so no call may wait for busd to return.
        code = """
            import sys
            shmbus.AdminClient().create_topic("t")
            limits = {"max.block.ms": 600000, "delivery.timeout.ms": 600000}
            direct, durable, queuing = (shmbus.Producer({"acks": n, **limits}) for n in (1, -1, -1))
            for producer in direct, durable, queuing:
                producer.send("t")
            print("sent", flush=True)
            sys.stdin.read()

            for call in (
                lambda: direct.send("t"),
                lambda: durable.send("t"),
                lambda: durable.send("other"),
                lambda: (queuing.produce("t"), queuing.flush()),
                shmbus.Producer,
            ):
                try:
                    print("returned", call(), flush=True)
                except shmbus.Error as error:
                    print(error.name, error, flush=True)
        """
        with Broker() as broker:
            env = {**self.environment(), **broker.environment}
            process = self.bus.spawn(self.script(code), "test", env=env, stdin=subprocess.PIPE)
            process.wait_for_line("sent")

        process.popen.stdin.close()
        self.assertEqual(process.wait(), 0, process.tail())
        self.assertRegex(process.out(), "^sent\n(WRONG_STATE .*test broker.* has ended.*\n){5}$")

    def test_brokers_end_in_any_order(self):
        with mock.patch.dict(os.environ, BUS_SOCKET="/of/the/host"):
            original = dict(os.environ)
            with Broker() as first, Broker() as second:
                with Broker() as third:
                    self.assertEqual(os.environ, {**original, **third.environment})
                first.close()
                self.assertEqual(os.environ, {**original, **second.environment})
            self.assertEqual(os.environ, original)

    def test_it_outlasts_the_thread_that_started_it(self):
        broker = Broker()
        self.addCleanup(broker.close)

        def start():
            broker.start()
            return pathlib.Path("/proc/thread-self").resolve()

        thread = in_thread(start).result()
        harness.until(lambda: not thread.exists(), "the end of the thread")
        broker.restart()
        shmbus.AdminClient().close()

    def test_a_forked_child_neither_ends_it_nor_delays_its_end(self):
        # If SIGINT arrives just before a system call blocks, Python raises KeyboardInterrupt only
        # after that call has returned. The parent therefore waits in short steps.
        code = """
            import os, select, sys
            with shmbus.testing.Broker() as broker:
                if os.fork() == 0:
                    sys.exit()
                os.wait()
                broker.restart()
                if os.fork() == 0:
                    sys.stdin.read()
                    sys.exit()
                print(broker.socket_path, flush=True)
                while True:
                    select.select([], [], [], 0.1)
            """
        for number in signal.SIGINT, signal.SIGKILL:
            process, directory = self.spawn(code)
            process.signal(number)
            self.assertEqual(process.wait(), -number)
            harness.until(lambda: not directory.exists(), "the removal of the directory")

    def test_it_outlasts_ctrl_c(self):
        process, _ = self.spawn(
            """
            import signal
            with shmbus.testing.Broker() as broker:
                signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
                print(broker.socket_path, flush=True)
                signal.sigwait({signal.SIGINT})
                broker.restart()
            """
        )

        os.killpg(process.pid, signal.SIGINT)
        self.assertEqual(process.wait(), 0, process.tail())

    def test_errors(self):
        broker = Broker({"num.partition": 2})
        self.assertRaisesRegex(RuntimeError, "did you mean.*num.partitions", broker.start)
        self.assertRaisesRegex(RuntimeError, "not running", broker.restart)

    def test_without_busd_the_error_says_what_to_install(self):
        site = self.bus.directory / "site"
        shutil.copytree(f"{PACKAGE_PATH}/shmbus", site / "shmbus")
        env = {**self.environment(), "PYTHONPATH": str(site), "PATH": "/missing"}

        done = self.bus.run(*self.script("shmbus.testing.Broker().start()"), env=env)
        harness.expect_failure(done, 1, "pip install", "shmbus_daemon")

    def test_guide(self):
        need("pytest")
        work = self.bus.directory / "guide"
        work.mkdir()
        guide = (SOURCE / "docs/testing.md").read_text()
        for name, code in re.findall(r"```\w+\n# (\S+)\n(.*?)```", guide, re.S):
            (work / name).write_text(code)
        env = {**self.environment(), "PATH": f"{BUILD}/tools/busctl:{os.environ['PATH']}"}

        def output(*command):
            return self.run_program(*command, env=env, cwd=work).stdout

        self.assertEqual(output(sys.executable, "two_buses.py"), "['orders']\n[]\n")
        self.assertEqual(output("shmbusctl", "sandbox", "--", "sh", "-e", "restart.sh"), "tea\n")

        (work / "test_failure.py").write_text("def test(shmbus_broker): assert False\n")
        done = self.bus.run(sys.executable, "-m", "pytest", work, env=env)
        self.assertRegex(done.stdout, "(?s)Captured busd log.*ready in.*1 failed, 3 passed in")
