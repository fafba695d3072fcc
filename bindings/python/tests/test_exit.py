# SPDX-License-Identifier: Apache-2.0
"""Tests that a producer which is never closed delivers its records, or reports their loss."""

import signal
import subprocess
import sys
import textwrap

import pytest
from support import TIMEOUT, BusTest

# With this linger.ms, only a flush sends a record.
PROLOGUE = """
import atexit, concurrent.futures, ctypes, gc, multiprocessing, os, shmbus, signal, sys, threading
topic = sys.argv[1]

def begin(**settings):
    global producer
    producer = shmbus.Producer({"linger.ms": 600000, "acks": 1, **settings})

def work(number=0, **options):
    producer.produce(topic, str(number), **options)

def terminate():
    os.kill(os.getpid(), signal.SIGTERM)
    threading.Event().wait()

def keep_in_daemon_thread():
    wait = lambda _: threading.Event().wait()
    threading.Thread(target=wait, args=[producer], daemon=True).start()
"""

# Ways to end, and their exit status.
ENDINGS = {
    "pass": 0,
    "producer.cycle = producer; del producer; gc.collect(); os.kill(os.getpid(), 9)": -9,
    "keep_in_daemon_thread()": 0,
    "os._exit(3)": 3,
    "terminate()": -signal.SIGTERM,
}


class ExitTest(BusTest):
    def command(self, code, *arguments):
        """Writes a file, because the start methods spawn and forkserver import the program."""
        path = self.bus.directory / f"{self.topic}.py"
        path.write_text(PROLOGUE + textwrap.dedent(code))
        return [sys.executable, str(path), self.topic, *arguments]

    def run_code(self, code, *arguments, status=0):
        """Returns the standard error."""
        options = {"env": self.environment(), "timeout": 5 * TIMEOUT, "text": True}
        done = subprocess.run(self.command(code, *arguments), capture_output=True, **options)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def test_workers_deliver_with_every_start_method(self):
        code = """
            if __name__ == "__main__":
                context = multiprocessing.get_context(sys.argv[2])
                pool = context.Pool(1, begin)
                pool.map(work, range(100))
                pool.close()
                pool.join()
                with context.Pool(1, begin) as pool:
                    pool.map(work, range(100, 200))
                with concurrent.futures.ProcessPoolExecutor(1, context, begin) as executor:
                    list(executor.map(work, range(200, 300), chunksize=50))
        """
        for method in ("fork", "spawn", "forkserver"):
            with self.subTest(method):
                self.topic = self.create_topic()
                self.assertEqual(self.run_code(code, method), "")
                self.assertEqual(self.values(), [b"%d" % n for n in range(300)])

    def test_every_ending_delivers(self):
        for ending, status in ENDINGS.items():
            with self.subTest(ending):
                self.topic = self.create_topic()
                code = f"begin(direct='never'); work(); {ending}"
                self.assertEqual(self.run_code(code, status=status), "")
                self.assertEqual(self.values(), [b"0"])

    def test_every_ending_reports_a_failure_once(self):
        for index, (ending, status) in enumerate(ENDINGS.items()):
            with self.subTest(ending):
                self.topic = self.create_topic()
                callback = "print" if index % 2 else None
                code = f"""
                    begin(); work(on_delivery={callback})
                    shmbus.AdminClient().alter_topic(topic, {{"max.message.bytes": 10}})
                    {ending}
                """
                said = self.run_code(code, status=status)
                self.assertRegex(said, r"\Ashmbus: .* lost records.*max.message.bytes.*\n\Z")

    def test_exit_handlers_may_produce(self):
        code = "atexit.register(lambda: (work(1), begin(), work(2))); begin(); work()"
        self.assertEqual(self.run_code(code), "")
        self.assertEqual(self.values(), [b"0", b"1", b"2"])

    def test_a_destructor_may_open_a_topic_at_exit(self):
        code = """
            class Last:
                def __del__(self):
                    with self.producer:
                        self.producer.produce(self.topic, "last")

            last = Last()
            last.producer, last.topic = shmbus.Producer(), topic
        """
        self.assertEqual(self.run_code(code), "")
        self.assertEqual(self.values(), [b"last"])

    def test_an_event_loop_may_outlast_the_main_thread(self):
        code = """
            import asyncio, concurrent.futures.thread

            async def send():
                threading.main_thread().join()
                async with shmbus.Producer() as producer:
                    await producer.send_async(topic, "late")
                    await producer.flush_async()

            threading.Thread(target=asyncio.run, args=[send()]).start()
        """
        self.assertEqual(self.run_code(code), "")
        self.assertEqual(self.values(), [b"late"])

    def test_a_send_that_waits_for_its_turn_is_reported(self):
        code = """
            import asyncio

            async def send():
                begin()
                loan = producer.loan(topic, 1)
                task = asyncio.create_task(producer.send_async(topic))
                await asyncio.wait([task], timeout=0)
                task.cancel()
                os._exit(3)

            asyncio.run(send())
        """
        self.assertIn("lost records: 1 of send_async()", self.run_code(code, status=3))

    def test_a_child_leaves_the_records_of_its_parent_alone(self):
        said = self.run_code(
            """
            begin(); work()
            for target, status in ((work, 0), (terminate, -signal.SIGTERM)):
                child = multiprocessing.get_context("fork").Process(target=target)
                child.start()
                child.join()
                assert child.exitcode == status
        """
        )

        self.assertEqual(said, "")
        self.assertEqual(self.values(), [b"0", b"0"])  # one of each process

    def test_sigterm_does_not_need_the_interpreter(self):
        code = """
            begin(); work()
            libc = ctypes.PyDLL(None)  # its functions keep the GIL
            libc.system(b"kill %d" % os.getpid())
            libc.pause(), libc.pause()
        """
        self.run_code(code, status=-signal.SIGTERM)
        self.assertEqual(self.values(), [b"0"])

    def test_the_program_may_handle_sigterm(self):
        handle = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))"
        for code in (f"{handle}; begin()", f"begin(); {handle}"):
            self.run_code(f"{code}; work(); terminate()", status=7)
        self.assertEqual(self.values(), [b"0", b"0"])

    @pytest.mark.direct
    def test_sigterm_gives_up_on_a_blocked_flush(self):
        """The loan holds the lock of one partition, so the flush does not get to the other one."""
        self.topic = self.create_topic(2)
        code = "begin(); work(partition=1); loan = producer.loan(topic, 1, None, 0); terminate()"
        said = self.run_code(code, status=-signal.SIGTERM)
        self.assertIn("may have lost records: 1 were not acknowledged", said)
