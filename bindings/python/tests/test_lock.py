# SPDX-License-Identifier: Apache-2.0
"""Tests Lock, and through it the leases of <bus/lock.h>."""

import asyncio
import gc
import time

from support import TIMEOUT, BusTest, harness, in_thread, shmbus


class LockTest(BusTest):
    settings = {"group.min.session.timeout.ms": 1000}

    def lock(self, ttl=600):
        return shmbus.Lock(self.topic, self.config(), ttl=ttl)

    def wait_members(self, count):
        def members():
            return self.admin.describe_group(f"lock.{self.topic}").members

        harness.until(lambda: len(members()) == count, f"{count} members")
        return members()

    def test_one_holder(self):
        first, second = self.lock(), self.lock()
        with first:
            self.assertTrue(first.held)
            self.assertFalse(second.acquire(0) or second.held or first.acquire(0))
            waiting = in_thread(second.acquire)
            self.wait_members(2)
        self.assertTrue(waiting.result(TIMEOUT) and second.held and not first.held)
        self.assertGreater(second.token, first.token)

        second.release()
        self.assertTrue(first.acquire(0))
        first.release()

    def test_misuse(self):
        with self.raises("WRONG_STATE", "not acquired"):
            self.lock().release()
        with self.raises("INVALID_SESSION_TIMEOUT", "invalid ttl"):
            self.lock(ttl=0.5).acquire()
        with self.raises("INVALID_ARGUMENT", "lock name"):
            shmbus.Lock("a b", self.config()).acquire()
        self.assertRaises(TypeError, self.lock().acquire, True)

    def test_outlasts_its_reference(self):
        self.lock().acquire()
        gc.collect()
        self.assertFalse(self.lock().acquire(0))

    def test_lost_without_busd(self):
        """The absence of busd extends no lease, and its return revives none."""
        with self.assertRaisesRegex(shmbus.LockLost, "ttl"), self.lock(ttl=2) as lock:
            self.bus.kill()
            try:
                harness.until(lambda: not lock.held, "the loss")
            finally:
                self.bus.start()
            with self.lock() as successor:
                self.assertTrue(successor.token > lock.token and not lock.held)

    def test_removed_holder(self):
        """After remove-member, the holder learns of its loss, and the successor waits."""
        with self.assertRaises(shmbus.LockLost), self.lock(ttl=4) as lock:
            (member,) = self.wait_members(1)
            promised = time.monotonic() + lock.remaining
            self.bus.busctl("group", "remove-member", f"lock.{self.topic}", member.member_id)
            with self.lock():
                self.assertFalse(lock.held or time.monotonic() < promised)

    def test_asyncio(self):
        async def hold(lock):
            async with lock:
                return lock.token

        async def main():
            async with self.lock() as first:
                cancelled = asyncio.create_task(hold(self.lock()))
                await asyncio.to_thread(self.wait_members, 2)
                cancelled.cancel()
                await asyncio.to_thread(self.wait_members, 1)

                shared = self.lock()
                waiters = asyncio.gather(hold(shared), hold(shared))
            self.assertEqual(len({first.token, *await waiters}), 3)

        asyncio.run(main())

    def test_fork_and_interrupt(self):
        code = """
            import os, signal, sys
            with shmbus.Lock(topic, ttl=600) as lock:
                if os.fork() == 0:
                    sys.exit(lock.held)
                if os.fork() == 0:
                    os._exit(lock.acquire(0))
                assert os.wait()[1] == os.wait()[1] == 0
                assert not shmbus.Lock(topic).acquire(0) and lock.held

                signal.signal(signal.SIGALRM, signal.default_int_handler)
                other = shmbus.Lock(topic)
                try:
                    signal.setitimer(signal.ITIMER_REAL, 0.3)
                    other.acquire()
                except KeyboardInterrupt:
                    pass
            assert other.acquire(60)
        """
        self.run_program(*self.script(code))

    def test_limit_on_open_files(self):
        """A lock opens its descriptors in several steps. The error of each names the limit."""
        code = """
            import os, resource
            _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
            for spare in range(3, 12):
                if os.fork() == 0:
                    limit = len(os.listdir("/proc/self/fd")) + spare
                    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                    try:
                        for number in range(limit):
                            shmbus.Lock(f"{topic}.{spare}.{number}").acquire(30)
                    except shmbus.Error as error:
                        print(error.name, "ulimit -n" in str(error), flush=True)
                    os._exit(0)
                os.wait()
        """
        self.assertEqual(self.run_program(*self.script(code)).stdout, "LIMIT_REACHED True\n" * 9)

    def test_silent_busd_is_no_holder(self):
        lock = shmbus.Lock(self.topic, self.config({"request.timeout.ms": 300}))
        with self.bus.paused(), self.raises("REQUEST_TIMED_OUT", "cannot acquire"):
            lock.acquire(0)
