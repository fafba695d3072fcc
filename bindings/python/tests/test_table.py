# SPDX-License-Identifier: Apache-2.0
"""Tests Table as a mapping, and with threads, tasks, signals and forks."""

import _thread
import asyncio
import datetime
import functools
import os
import signal
import sys
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor, wait
from unittest import mock

from support import BUILD, SOURCE, TIMEOUT, BusTest, harness, in_thread, shmbus

import how_to  # on the path that support has set


def in_loop(test):
    return functools.wraps(test)(lambda self: asyncio.run(asyncio.wait_for(test(self), TIMEOUT)))


class TableTest(BusTest):
    def setUp(self):
        self.topic = self._testMethodName

    def table(self, settings=None, **options):
        table = shmbus.Table(self.topic, self.config(settings), **options)
        self.addCleanup(table.close)
        return table

    def spawn(self, *command):
        process = self.bus.spawn(command, "python", env=self.environment())
        self.addCleanup(process.kill)
        return process

    def test_the_timeout_of_a_sync_includes_the_wait_for_other_threads(self):
        table = self.table()

        def is_overdue():
            syncs = [in_thread(table.sync, 0.01) for _ in range(4)]
            return any("other threads" in str(each.exception(TIMEOUT)) for each in syncs)

        with self.bus.paused():
            harness.until(is_overdue, "a sync that gives up")
        table.sync(TIMEOUT)

    def test_a_table_is_a_mapping(self):
        table = self.table()
        self.assertFalse(table)
        table["arm"], table[b"leg"], table["é"] = b"idle", "größer", bytearray()
        table.put(b"\xff\0", memoryview(b"binary"))

        expected = {"arm": b"idle", "leg": "größer".encode(), "é": b"", "\udcff\0": b"binary"}
        self.assertEqual((table, dict(table), len(table)), (expected, expected, 4))
        self.assertEqual(list(table.items()), list(expected.items()))
        self.assertEqual((table.get("é", 1), table.get("no"), table.get("no", 1)), (b"", None, 1))
        self.assertTrue("é" in table and b"\xff\0" in table and "no" not in table)

        del table["leg"]
        table.delete("leg")
        self.assertEqual((table.pop("é"), table.pop("é", None)), (b"", None))
        self.assertEqual(table.setdefault("arm", b"other"), b"idle")
        for method in table.__getitem__, table.__delitem__, table.pop:
            self.assertRaises(KeyError, method, "leg")

        other = self.table()
        table.update({"a": b"1"}, b="2")
        table.update([("a", b"3")])
        other.sync()
        self.assertEqual(other, {"arm": b"idle", "\udcff\0": b"binary", "a": b"3", "b": b"2"})
        other.clear()
        table.sync(TIMEOUT)
        self.assertEqual((table.copy(), other.copy()), ({}, {}))

    def test_popitem_takes_the_oldest_put_without_a_copy(self):
        table = self.table()
        table.update([("a", b"1"), (b"\xff", b""), *((str(n), b"x") for n in range(20000))])
        self.assertEqual(table.popitem(), ("a", b"1"))
        table["0"] = b"again"

        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        self.assertEqual([table.popitem(), table.popitem()], [("\udcff", b""), ("1", b"x")])
        self.assertLess(tracemalloc.get_traced_memory()[1], 20000 * 10)

        self.assertEqual(len(table), 19999)
        table.clear()
        self.assertRaises(KeyError, table.popitem)

    def test_popitem_uses_the_methods_of_a_subclass(self):
        class Decoding(shmbus.Table):
            def __getitem__(self, key):
                return super().__getitem__(key).decode()

        class Hiding(shmbus.Table):
            def __iter__(self):
                return (key for key in super().__iter__() if key != "hidden")

        table = self.table()
        table.update(a=b"1", hidden=b"2", b=b"3")
        for kind, item in (Decoding, ("a", "1")), (Hiding, ("b", b"3")):
            with self.subTest(kind.__name__), kind(self.topic, self.config()) as other:
                self.assertEqual(other.popitem(), item)

    def test_compare_and_set(self):
        table, other = self.table(), self.table()
        self.assertIs(table.compare_and_set("mode", None, b""), True)
        self.assertIs(other.compare_and_set("mode", None, b"idle"), False)
        self.assertTrue(other.compare_and_set(b"mode", bytearray(), "busy"))
        self.assertRaisesRegex(ValueError, "not a number", table.add, "mode")
        self.assertRaises(TypeError, table.add, "visits", 1.5)
        self.assertRaises(OverflowError, table.add, "visits", 2**63)
        self.assertTrue(table.compare_and_set("mode", "busy", None))
        self.assertEqual(table, {})

    def test_threads_share_a_counter(self):
        def add(table):
            number = table.add("n")
            self.assertGreaterEqual(int(table["n"]), number)
            return number

        with ThreadPoolExecutor(6) as pool:
            numbers = sorted(pool.map(add, [self.table(), self.table()] * 50))
        self.assertEqual(numbers, list(range(1, 101)))

    @in_loop
    async def test_counters_keep_the_order_of_tasks(self):
        table = self.table()
        results = await asyncio.gather(
            table.put_async("n", "5"),
            table.add_async("n", -7),
            table.put_async("n", "text"),
            table.compare_and_set_async("n", "text", None),
        )
        self.assertEqual(results, [None, -2, None, True])

    def test_reads_work_while_a_counter_waits_for_busd(self):
        with harness.Bus() as bus, ThreadPoolExecutor(1) as pool:
            bus.start()
            with shmbus.Table("t", {"socket.path": bus.socket}) as table:
                self.assertEqual((table.add("n"), table["n"]), (1, b"1"))
                bus.kill()
                adding = pool.submit(table.add, "n")
                for _ in range(10):
                    self.assertFalse(wait([adding], 0.02).done)
                    self.assertEqual(table["n"], b"1")

                bus.start()
                self.assertEqual(adding.result(TIMEOUT), 2)

    def test_setdefault_returns_bytes(self):
        table = self.table()
        self.assertEqual([table.setdefault("arm", each) for each in ("a", "b")], [b"a", b"a"])

    def test_the_empty_key_is_missing(self):
        table = self.table()
        self.assertEqual(("" in table, table.get(b"", 1), table.pop("", 2)), (False, 1, 2))
        self.assertIsNone(asyncio.run(table.get_async("")))
        self.assertRaises(KeyError, table.__getitem__, "")

    def test_writes_start_no_threads(self):
        self.admin.ensure_table(self.topic, config={"storage.type": "memory"})
        table = self.table()
        with mock.patch("_thread.start_new_thread", wraps=_thread.start_new_thread) as start:
            for _ in range(100):
                table["arm"] = b"idle"
                del table["arm"]
                table.update(a=b"1", b=b"2")
                table.clear()

        # The first write needs one, and so may a write that finds the log locked or full.
        self.assertIn(start.call_count, range(1, 50))

    def test_a_large_update_is_complete(self):
        entries = {f"key{n}": bytes(1000) for n in range(3000)}
        for direct in ("require" if harness.DIRECT else "auto"), "never":
            table = self.table({"direct": direct, "buffer.memory": "1m", "linger.ms": 5})
            table["key0"] = b""
            table.update(entries)
            self.assertTrue(table.copy() == entries)
            table.clear()
            self.assertEqual(len(table), 0)

    def test_writes_reach_a_table_that_was_created_again(self):
        async def put_twice(key, value):
            await asyncio.gather(table.put_async(key, b"old"), table.put_async(key, value))

        def write_then_create(*arguments):
            results = native.write(*arguments)
            self.admin.ensure_table(self.topic)
            return results

        table = self.table({"direct": "never"})
        native = table._native
        for put in table.put, lambda *pair: asyncio.run(put_twice(*pair)):
            table["leg"] = b"old"
            self.admin.delete_topic(self.topic)
            with mock.patch.object(table, "_native", mock.Mock(write=write_then_create)):
                put("arm", b"new")
            self.assertEqual(self.table(), {"arm": b"new"})

    @in_loop
    async def test_concurrent_writes_get_their_own_errors(self):
        table = self.table()
        pairs = ("a", b"1"), ("large", bytes(2 << 20)), ("", b""), ("b", b"2")
        errors = await asyncio.gather(*(table.put_async(*p) for p in pairs), return_exceptions=True)
        names = [error and error.name for error in errors]
        self.assertEqual(names, [None, "MESSAGE_TOO_LARGE", "INVALID_ARGUMENT", None])
        self.assertEqual(table, {"a": b"1", "b": b"2"})

    def test_mistakes_get_clear_errors(self):
        with self.raises("UNKNOWN_TOPIC_OR_PARTITION", "does not exist"):
            self.table(create=False)
        with self.raises("INVALID_CONFIG", "is not a table"):
            shmbus.Table(self.create_topic(), self.config())
        self.assertRaisesRegex(TypeError, "ensure_table", shmbus.Table, self.topic, 10)
        self.assertRaises(ValueError, self.admin.ensure_table, self.topic, ttl=0)

        # A table that was opened too early must not silently keep its keys for ever.
        table = self.table()
        self.assertRaises(shmbus.AlreadyExistsError, self.admin.ensure_table, self.topic, ttl=1)

        with self.raises("TOPIC_ALREADY_EXISTS", "table alter --ttl 60000ms"):
            self.admin.ensure_table(self.topic, ttl=datetime.timedelta(minutes=1))

        self.assertRaisesRegex(TypeError, "not a key", table.watch, "key")
        self.assertRaisesRegex(TypeError, "call delete", table.put, "key", None)
        self.assertRaisesRegex(TypeError, "json.dumps", table.put, "key", 5)
        self.assertRaisesRegex(TypeError, "str or bytes", table.get, 5)
        with self.raises("MESSAGE_TOO_LARGE"):
            table["key"] = bytes(2 << 20)
        with self.raises("INVALID_ARGUMENT", "the key is empty"):
            table.update({"first": bytes(2000), "": b"", "last": b""})
        self.assertEqual(list(table), ["first"])
        with self.raises("LIMIT_REACHED", "table.max.bytes"):
            self.table({"table.max.bytes": 1024})

        table.close()
        self.assertTrue(table.closed and not table.connected)
        for call in table.copy, table.sync, table.watch, table.clear, lambda: table.put("a", "b"):
            with self.raises("WRONG_STATE", "closed"):
                call()

    def test_the_table_may_change_during_an_iteration(self):
        table, other = self.table(), self.table()
        for view in iter, shmbus.Table.keys, shmbus.Table.values, shmbus.Table.items:
            table.update(a=b"1", b=b"2", c=b"3")
            expected, seen = list(view(table)), []
            for each in view(table):
                seen.append(each)
                other.delete("c")
                table["d"] = b"4"
            self.assertEqual((seen, len(seen)), (expected, 3))
            table.clear()

    def test_each_watcher_gets_all_entries_and_changes(self):
        table = self.table()
        table["arm"] = b"idle"
        for _ in range(2):
            self.assertEqual(list(table.watch(0)), [("arm", b"idle")])

        watchers = [table.watch(TIMEOUT) for _ in range(3)]
        self.assertEqual([next(each) for each in watchers], [("arm", b"idle")] * 3)
        del table["arm"]
        self.assertNotIn("arm", table)  # this read takes the record
        self.assertEqual([next(each) for each in watchers], [("arm", None)] * 3)

        loops = [in_thread(list, each) for each in (table.watch(), *watchers[:2])]
        table.stop()
        self.assertEqual([each.result(TIMEOUT) for each in loops], [[]] * 3)
        table["leg"] = b"busy"
        self.assertEqual((list(table.watch()), table["leg"]), ([], b"busy"))

    def test_a_watcher_sees_an_expiry(self):
        self.admin.ensure_table(self.topic, ttl=datetime.timedelta(milliseconds=200))
        self.assertEqual(self.admin.topic_config(self.topic)["retention.ms"], "200")
        table = self.table()

        # On a slow machine, a key may expire before the watcher has got it.
        changes = table.watch(0)
        while not next(changes, None):
            table["arm"] = b"here"
        self.assertEqual(harness.until(lambda: next(changes, None), "the expiry"), ("arm", None))
        self.assertEqual(len(table), 0)

    def test_threads_share_a_table(self):
        table, copy = self.table(), {}
        expected = {f"key{n}": b"19" for n in range(4)}
        is_complete = threading.Event()

        def watch():
            for key, value in table.watch():
                copy[key] = value
                if copy == expected:
                    is_complete.set()

        def write(key):
            for n in range(20):
                table[key] = b"%d" % n
                self.assertEqual(table[key], b"%d" % n)
                table.sync()
                self.assertIn(key, table.copy())

        watcher = in_thread(watch)
        for writer in [in_thread(write, key) for key in expected]:
            writer.result(TIMEOUT)
        self.assertTrue(is_complete.wait(TIMEOUT), copy)
        table.close()
        watcher.result(TIMEOUT)

    def test_reads_continue_while_busd_is_down(self):
        table = self.table({"direct": "never"})  # so that the put has to wait
        table["arm"] = b"idle"
        changes = table.watch(TIMEOUT)
        self.assertEqual(next(changes), ("arm", b"idle"))

        self.bus.stop()
        try:
            self.assertRaises((TimeoutError, ConnectionError), table.sync, 0.01)
            put = in_thread(table.put, "leg", b"busy")
            sync = in_thread(table.sync)
            for _ in range(1000):
                self.assertEqual(table["arm"], b"idle")
        finally:
            self.bus.start()

        put.result(TIMEOUT)
        sync.exception(TIMEOUT)  # it fails if the restart was slow
        self.assertEqual(next(changes), ("leg", b"busy"))

    def test_connected_shows_whether_the_table_advances(self):
        table = self.table()
        self.assertTrue(table.connected)

        # The table needs busd after a change of the metadata. The program itself makes no read.
        self.admin.create_topic(f"{self.topic}-other")
        self.admin.topic_config(self.topic)  # busd has now published the change
        with self.bus.paused():
            harness.until(lambda: not table.connected, "the stall")
        harness.until(lambda: table.connected, "the recovery")

    @in_loop
    async def test_tasks_share_a_table(self):
        async def collect():
            return [change async for change in table.watch()]

        async with self.table() as table:
            await asyncio.gather(*(table.put_async("arm", str(n)) for n in range(10)))
            await table.update_async(leg=b"busy")
            self.assertEqual(await table.get_async("arm"), b"9")
            await table.delete_async("arm")
            await table.sync_async()
            self.assertEqual(await table.copy_async(), {"leg": b"busy"})

            # A cancelled wait loses no change.
            watchers = [table.watch(), table.watch()]
            for each in watchers:
                self.assertEqual(await each.__anext__(), ("leg", b"busy"))
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(each.__anext__(), 0.01)

            waits = asyncio.gather(*(each.__anext__() for each in watchers))
            await table.delete_async("leg")
            self.assertEqual(await waits, [("leg", None)] * 2)

            self.assertEqual([change async for change in table.watch(0.01)], [])
            loop = asyncio.ensure_future(collect())
            await asyncio.wait([loop], timeout=0.01)
        self.assertEqual(await loop, [])

    @in_loop
    async def test_no_wait_blocks_the_loop(self):
        """Only this task can let busd continue."""
        table = self.table({"direct": "never"})
        await table.put_async("arm", b"idle")
        first, second = table.watch(), table.watch()
        await first.__anext__()

        with self.bus.paused():
            calls = table.put_async("leg", b"busy"), table.sync_async(), second.__anext__()
            tasks = [asyncio.ensure_future(each) for each in calls]
            self.assertEqual(await table.get_async("arm"), b"idle")
            done, _ = await asyncio.wait(tasks, timeout=0.01)
            self.assertFalse(done)
        self.assertEqual(await asyncio.gather(*tasks), [None, None, ("arm", b"idle")])

    def test_ctrl_c_ends_each_wait(self):
        code = """
            import signal, sys
            signal.signal(signal.SIGINT, signal.default_int_handler)
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
            with shmbus.Table(topic, {"direct": "never"}) as table:
                table["arm"] = b"idle"
                print("open", flush=True)
                signal.sigwait([signal.SIGUSR1])
                for n, wait in enumerate((lambda: list(table.watch()), table.sync, table.clear)):
                    try:
                        print("waiting", n, flush=True)
                        wait()
                    except KeyboardInterrupt:
                        print("interrupted", table["arm"] if n < 2 else "", flush=True)
        """
        process = self.spawn(*self.script(code))
        process.wait_for_line("open")

        # The process must also end while the interrupted write is still waiting.
        with self.bus.paused():
            process.signal(signal.SIGUSR1)
            for n in range(3):
                process.wait_for_line(f"waiting {n}")
                process.signal(signal.SIGINT)
            self.assertEqual(process.wait(), 0, process.tail())
        self.assertEqual(process.out().count("interrupted b'idle'"), 2, process.tail())

    def test_a_forked_child_opens_the_table_again(self):
        code = """
            import multiprocessing, threading, warnings
            warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)

            def child():
                try:
                    next(inherited)
                except shmbus.Error as error:
                    print(error.name)
                print(*table.watch(0), flush=True)
                table["child"] = table["parent"] + b"2"
                table.close()

            def watch():
                for key, value in inherited:
                    print(key, value)
                    table.stop()

            with shmbus.Table(topic) as table:
                table["parent"] = b"1"
                inherited = table.watch()
                next(inherited)
                thread = threading.Thread(target=watch)
                thread.start()
                multiprocessing.get_context("fork").Process(target=child).start()
                thread.join()
        """
        output = self.run_program(*self.script(code)).stdout
        self.assertEqual(output, "WRONG_STATE\n('parent', b'1')\nchild b'12'\n")

    def test_a_table_moves_to_each_test_broker(self):
        code = """
            table = shmbus.Table(topic)
            table["host"] = b""
            for _ in range(2):
                with shmbus.testing.Broker():
                    print(table.get("host"), list(table))
                    table["test"] = b""
            print(list(table))
        """
        path = f"{BUILD}/tools/busctl:{BUILD}/busd:{os.environ['PATH']}"
        done = self.run_program(*self.script(code), env={**self.environment(), "PATH": path})
        self.assertEqual(done.stdout, "None []\nNone []\n['host']\n")

    def test_the_guide(self):
        text = how_to.read("tables").replace("$ python3", f"$ {sys.executable}")
        with harness.Bus() as bus:
            bus.start()
            how_to.follow(bus, text, self.environment())
            with shmbus.AdminClient({"socket.path": bus.socket}) as admin:
                self.assertEqual(admin.topic_config("presence")["storage.type"], "memory")

    def test_example_of_a_presence_list(self):
        example = SOURCE / "examples/presence"
        arm = self.spawn(sys.executable, example / "member.py", "arm")
        monitor = self.spawn(sys.executable, example / "monitor.py")
        monitor.wait_for_line("arm is here, as process")
        camera = self.spawn(sys.executable, example / "member.py", "camera")
        monitor.wait_for_line("camera is here")
        self.assertEqual(self.admin.topic_config("presence")["storage.type"], "memory")

        camera.kill()
        arm.signal(signal.SIGTERM)
        self.assertEqual(arm.wait(), 0, arm.tail())
        with shmbus.Table("presence", self.config()) as presence:
            self.assertNotIn("arm", presence)
        monitor.wait_for_line("arm has left")
        monitor.wait_for_line("camera has left")
