# SPDX-License-Identifier: Apache-2.0
"""Tests signals, fork() and the exit of the interpreter, each in a process of its own."""

import signal
import subprocess
import sys

from support import SOURCE, TIMEOUT, BusTest

# libbus warns a second later, from a thread of its own.
HANGING_MEMBER = """
    import logging, os, sys, threading, time
    def hang():
        settings = {"max.poll.interval.ms": 1000, "enable.auto.commit": False}
        consumer = shmbus.Consumer({"group.id": str(os.getpid()), **settings})
        consumer.subscribe([topic])
        consumer.poll()
        return consumer
"""


class ProcessTest(BusTest):
    def run_script(self, code):
        done = self.run_program(*self.script(code))
        self.assertEqual(done.stderr.count("Traceback"), 0, done.stderr)
        return done.stdout

    def test_each_interpreter_catches_its_errors(self):
        """mod_wsgi runs each application in a sub-interpreter, with its own copy of the classes."""
        code = """
            import sys
            application = '''if True:
                import shmbus
                with shmbus.AdminClient() as admin:
                    try:
                        admin.delete_topic("missing")
                    except shmbus.NotFoundError as error:
                        assert isinstance(error, shmbus.Error), type(error)
                        assert error.code is shmbus.ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                try:
                    admin.list_topics()  # this error is raised by Python code
                except shmbus.Error:
                    print("caught", flush=True)
            '''
            if sys.version_info >= (3, 13):
                import _interpreters as interpreters
                second = interpreters.create("legacy")
            else:
                import _xxsubinterpreters as interpreters
                second = interpreters.create(isolated=False)
            failure = interpreters.run_string(second, application)
            assert not failure, failure
            interpreters.destroy(second)
            exec(application)
        """
        self.assertEqual(self.run_script(code), "caught\ncaught\n")

    def test_free_threaded_python_is_rejected(self):
        code = "import sys; sys.abiflags = 't'; import shmbus"
        done = subprocess.run(
            [sys.executable, "-c", code], env=self.environment(), capture_output=True, text=True
        )
        self.assertIn("ImportError: shmbus does not support free-threaded Python", done.stderr)

    def test_ctrl_c_interrupts_every_kind_of_wait(self):
        """With busd stopped and these timeouts, no call can end by itself within the test."""
        code = """
            import os, signal, sys
            signal.signal(signal.SIGALRM, signal.default_int_handler)  # a timer presses Ctrl-C
            limits = {"request.timeout.ms": 900000, "socket.connection.setup.timeout.ms": 900000}
            producer = shmbus.Producer(
                {"direct": "never", "buffer.memory": "64k", "max.block.ms": 900000, **limits}
            )
            consumer = shmbus.Consumer({"group.id": "g", "enable.auto.commit": True, **limits})
            admin = shmbus.AdminClient(limits)
            consumer.assign([shmbus.TopicPartition(topic, 0, 0)])
            producer.send(topic)
            consumer.poll()
            print("ready", flush=True)
            sys.stdin.readline()
            producer.produce(topic)
            calls = [
                consumer.poll,
                lambda: list(consumer),
                consumer.commit,
                admin.list_topics,
                lambda: shmbus.Consumer(limits),
                lambda: producer.send(topic),
                lambda: producer.poll(None),
                producer.flush,
                lambda: producer.produce_many(topic, [bytes(10000)] * 100),
                producer.close,
            ]
            for call in calls:
                try:
                    signal.setitimer(signal.ITIMER_REAL, 0.05)
                    call()
                    sys.exit(f"{call} returned")
                except KeyboardInterrupt:
                    pass
            print("done", flush=True)
            os._exit(0)
        """
        options = {"env": self.environment(), "stdin": subprocess.PIPE}
        child = self.bus.spawn(self.script(code), "python", **options)
        with child.popen.stdin:
            child.wait_for_line("^ready$")
            with self.bus.paused():
                child.popen.stdin.close()
                self.assertEqual(child.wait(), 0, child.tail())

    def test_a_signal_handler_may_close_the_consumer(self):
        self.fill(b"x")
        code = """
            import signal
            consumer = shmbus.Consumer()
            consumer.assign([shmbus.TopicPartition(topic)])
            signal.signal(signal.SIGTERM, lambda *_: consumer.close())
            for message in consumer:
                print("ready", flush=True)
        """
        child = self.bus.spawn(self.script(code), "python", env=self.environment())
        child.wait_for_line("^ready$")
        child.signal(signal.SIGTERM)
        self.assertEqual(child.wait(), 0, child.tail())

    def test_a_forked_child_keeps_views_but_not_consumers_or_loans(self):
        self.fill(b"first")
        self.run_script(
            """
            import os, sys, threading
            producer, consumer = shmbus.Producer(), shmbus.Consumer(zero_copy=True)
            admin = shmbus.AdminClient()
            consumer.assign([shmbus.TopicPartition(topic)])
            view = consumer.poll().value()
            reader = threading.Thread(target=consumer.poll)
            reader.start()
            loan = producer.loan(topic, 6)
            lent = loan.value
            lent[:] = b"second"
            if os.fork() == 0:
                assert view == b"first"
                lent[:] = b"child!"
                for call in (consumer.poll, loan.commit):
                    try:
                        call()
                        sys.exit(f"{call} returned")
                    except shmbus.Error as error:
                        assert error.name == "WRONG_STATE" and "fork" in str(error), error
                loan.abort(), producer.close(), consumer.close(), admin.close()
                with shmbus.Consumer() as own:
                    own.assign([shmbus.TopicPartition(topic, 0, 0)])
                    del view, lent, loan, producer, consumer
                    assert own.poll().value() == b"first"
                sys.exit(0)
            assert os.wait()[1] == 0
            loan.commit()
            reader.join()
        """
        )

        self.assertEqual(self.values(), [b"first", b"second"])

    def test_fork_within_a_callback(self):
        self.fill(b"x")
        output = self.run_script(
            """
            import os
            consumer = shmbus.Consumer({"group.id": topic})
            consumer.subscribe([topic], on_assign=lambda *_: os.fork() and print(os.wait()[1]))
            try:
                print(consumer.poll().value())
            except shmbus.Error as error:
                print(error.name)
        """
        )

        self.assertEqual(output, "WRONG_STATE\n0\nb'x'\n")

    def test_exit_with_open_objects_delivers_the_records(self):
        self.fill(b"first")
        self.run_script(
            """
            import threading
            producer = shmbus.Producer({"linger.ms": 600000})
            producer.produce(topic, b"second", on_delivery=print)
            consumer = shmbus.Consumer({"group.id": topic}, zero_copy=True)
            consumer.subscribe([topic], on_revoke=print)
            view = consumer.poll().value()
            threading.Thread(target=lambda: list(consumer), daemon=True).start()
            idle, admin = shmbus.Consumer({"group.id": "idle"}), shmbus.AdminClient()
            idle.subscribe([topic], on_revoke=print)
            idle.poll()
            idle.fileno()
            lent = (loan := shmbus.Producer().loan(topic, 10)).value
        """
        )

        self.assertEqual(self.values(), [b"first", b"second"])

    def test_a_warning_is_logged_without_a_further_call(self):
        """A forked child gets its own warnings, although its parent was about to log one."""
        self.fill(b"x")
        code = f"""
    import logging.handlers, queue
    from waiting import wait_until
    records = queue.Queue()
    logging.getLogger().addHandler(logging.handlers.QueueHandler(records))
    consumer, admin = hang(), shmbus.AdminClient()
    wait_until(lambda: not admin.describe_group(str(os.getpid())).members, {TIMEOUT})
    if os.fork() == 0:
        records.queue.clear()
        consumer = hang()
    else:
        assert os.wait()[1] == 0
    message = records.get(timeout={TIMEOUT}).getMessage()
    print(message.startswith(f"group {{os.getpid()}}: leaving"))
    wait_until(lambda: threading.active_count() == 1, {TIMEOUT})
"""
        self.assertEqual(self.run_hanging(code), "True\nTrue\n")

    def test_a_handler_or_filter_of_the_program_runs_only_on_its_thread(self):
        self.fill(b"x")
        code = f"""
    from waiting import wait_until
    import logging.handlers
    def show(record):
        print(threading.current_thread().name, record.getMessage())
    class Own(logging.Handler):
        emit = staticmethod(show)
    filtered = logging.StreamHandler()
    filtered.addFilter(show)
    handlers = [Own(), filtered, logging.handlers.MemoryHandler(1, target=Own())]

    forward, calls = shmbus._client.forward_late_logs, []
    def with_each_handler(connections):
        for handler in handlers:
            logging.getLogger().handlers = [handler]
            forward(connections)
        calls.append(connections)
    shmbus._client.forward_late_logs = with_each_handler

    consumer = hang()
    wait_until(lambda: calls, {TIMEOUT})
    consumer.close()
"""
        self.assertRegex(
            self.run_hanging(code), r"\AMainThread .* leaving .*\n(MainThread .*\n)*\Z"
        )

    def run_hanging(self, code):
        path = f"    import sys; sys.path.append({str(SOURCE / 'tests/lib')!r})"
        return self.run_script(path + HANGING_MEMBER + code)
