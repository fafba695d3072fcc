# SPDX-License-Identifier: Apache-2.0
"""Runs real workers of Debian's Celery through the promises of docs/frameworks.md."""

import os
import re
import resource
import signal

import application
import cluster
import harness
import pytest

URL = "shmbus://"
QUEUES = "celery,news:eu,light,all"
GUIDE = (harness.SOURCE / "docs/frameworks.md").read_text()
DEFINITIONS = re.search(r"(?s)```ini\n(.*?)```", GUIDE)[1]


def needs_module(name):
    found = os.path.exists(f"/usr/lib/python3/dist-packages/{name}")
    return pytest.mark.needs(f"python3-{name}", found=found)


pytestmark = [*application.NEEDS_BINDING, needs_module("celery"), needs_module("gevent")]


class Shop(application.Application):
    def __init__(self, bus, python):
        super().__init__(bus, python, "celery_app")

    def celery(self, command, *arguments, **options):
        return self.spawn(
            command, "-m", "celery", "-A", self.module, command, *arguments, **options
        )

    def worker(self, queues, *arguments, name="other", **options):
        arguments = "-Q", queues, "-n", f"{name}@test", "-c", 1, "-l", "info", *arguments
        mingle = [] if name == "main" else ["--without-mingle"]  # it takes a second
        return self.celery("worker", *arguments, *mingle, **options)


@pytest.fixture(scope="module")
def python():
    return "/usr/bin/python3"


@pytest.fixture(scope="module")
def shop(python):
    with harness.Bus() as bus:
        bus.start()
        yield Shop(bus, python)


@pytest.fixture(scope="module")
def send(shop):
    return shop.sender()


@pytest.fixture(scope="module")
def main_worker(shop):
    worker = shop.worker(QUEUES, "--events", name="main")
    worker.wait_for_line(r"ready\.")
    yield worker
    assert worker.stop() == 0, worker.tail()


def send_many(send, task, queue, count, label=None):
    """Sends `count` tasks, and returns the lines that they will record."""
    names = [f"{label or queue}-{number}" for number in range(count)]
    send(f"[{task}.apply_async([name], queue={queue!r}) for name in {names}]")
    return names


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_pools(shop, send, pool):
    """The pool {pool} runs each task once, retries, requeues, and replies to a ping."""
    worker = shop.worker(pool, "-P", pool, "-c", 2, name=pool)
    names = send_many(send, "hold", pool, 12)
    shop.wait_for(f"{pool}-0 started", f"{pool}-1 started")
    assert send(f"inspect({pool!r}).ping()") == {f"{pool}@test": {"ok": "pong"}}

    # Celery prefetches four tasks for each slot. With gevent, the first waiting task blocks it.
    shop.wait_for_jobs(f"shop.{pool}", "running", 3 if pool == "gevent" else 8)

    for name in names:
        shop.release(name)
    send(f"requeue_once.apply_async([{pool!r}], queue={pool!r})")
    assert send(f"get(retry_once.apply_async(queue={pool!r}))") == 1
    shop.wait_for(pool, *names)
    shop.wait_for_jobs(f"shop.{pool}", "running", 0)

    assert worker.stop() == 0, worker.tail()
    assert all(shop.journal().count(name) == 1 for name in names)


def test_failed_record(shop, send):
    """A task that is acknowledged before its start runs once, although a record has failed."""
    shop.bus.busctl("topic", "create", "lost")
    send("lose_record.apply_async(['loser'], queue='once')")
    names = send_many(send, "echo", "once", 2)

    # The worker has prefetched the other tasks when the first one loses its record.
    worker = shop.worker("once", "-P", "threads", name="once")
    shop.wait_for("loser started")
    shop.release("loser")
    shop.wait_for(*names)

    assert worker.stop() == 0, worker.tail()
    assert "will be retried" not in worker.err()
    assert shop.jobs("shop.once", "waiting") == shop.jobs("shop.once", "delayed") == []
    assert all(shop.journal().count(name) == 1 for name in names)


def test_wake(send):
    """An acknowledgement from the thread of a pool wakes the event loop."""
    assert send("wakes_event_loop()")


def test_forked_child(send):
    """A child that closes an inherited connection leaves the jobs and queues to its parent."""
    assert send("receive_around_fork('forked')") == ["before", "after"]
    assert send("purge('forked')") == 2


def test_new_binding(shop, send):
    """A task follows a binding that another host has just added."""
    send("send_after_remote_binding('remote', 'new')")
    assert len(shop.jobs("shop.new", "waiting")) == 1
    assert send("purge('new')") == 1


def test_routing(shop, send, main_worker):
    """A task of several MB is written once, and only to the queue that its routing key selects."""
    route = "exchange='news', routing_key='eu.fr'"
    assert send(f"get(echo.apply_async(['large', 'x' * 8000000], {route}))") == 8000000
    assert shop.bus.busctl("consume", "-e", "shop.news_3aeu").stdout.count("\n") == 1

    assert send(f"get(retry_once.apply_async({route}))") == 1
    send("get(echo.apply_async(['light'], queue='light'))")
    assert '"task":' not in shop.bus.busctl("consume", "-e", "shop.kombu.transient").stdout

    send("echo.apply_async(['broadcast'], queue='all')")
    shop.wait_for("broadcast")


def test_canvas_events_and_beat(shop, send, main_worker):
    """Chords, events, mingle and beat work."""
    assert send("run_chord()") == 10
    assert send("wait_for_event()") == "3"
    assert "mingle: searching" in main_worker.err()

    beat = shop.celery("beat")
    shop.wait_for("tick", times=2)
    beat.kill()


def test_revoke(shop, send, main_worker):
    """A revoked task does not run, on a queue that was added by remote control."""
    task_id = send("echo.apply_async(['revoked'], queue='added').id")
    send(f"app.control.revoke({task_id!r})")
    assert send("inspect('main').revoked()") == {"main@test": [task_id]}

    send("app.control.add_consumer('added', destination=['main@test'])")
    main_worker.wait_for_line(f"Discarding revoked task.*{task_id}")
    assert "revoked" not in shop.journal()


def test_purge(shop, send):
    """busd holds a task for later under its id. A purge discards it, and the waiting tasks."""
    for option in "countdown=3600", "eta='2100-01-01T00:00:00'":
        send_many(send, "echo", "purged", 3)
        task_id = send(f"echo.apply_async(['purged'], queue='purged', {option}).id")
        assert shop.wait_for_jobs("shop.purged", "scheduled", 1)[0]["id"].endswith(f"/{task_id}")

        assert send("purge('purged')") == 4
        assert shop.jobs("shop.purged", "scheduled") == shop.jobs("shop.purged", "waiting") == []


def test_deleted_queue(shop, send):
    """A sender creates a queue again that was deleted while it ran."""
    for _ in range(2):
        send_many(send, "echo", "deleted", 1)
        shop.wait_for_jobs("shop.deleted", "waiting", 1)
        shop.bus.busctl("queue", "delete", "--yes", "shop.deleted")


@pytest.mark.parametrize("delay", [0, 3600])
def test_retired_queue(shop, send, delay):
    """The binding of a deleted queue neither creates it again nor disturbs a send ({delay} s)."""
    old, new = f"old{delay}", f"new{delay}"
    task = f"echo.apply_async(['retired'], exchange={old!r}, routing_key='a', countdown={delay}).id"
    state = "scheduled" if delay else "waiting"
    send(f"bind({old!r}, {old!r}, {new!r})")
    send(task)
    shop.wait_for_jobs(f"shop.{old}", state, 1)

    # One sender has used the queue, and the other has not.
    shop.bus.busctl("queue", "delete", "--yes", f"shop.{old}")
    other = shop.sender()
    for sender in send, send, other:
        sender(task)
    shop.wait_for_jobs(f"shop.{new}", state, 4)

    shop.bus.busctl("queue", "delete", "--yes", f"shop.{new}")
    other(task)
    assert other.process.err().count("no queue stores the tasks") == 1
    assert not re.search(f"{old}|{new}", shop.bus.busctl("topic", "list").stdout)


def test_too_many_queues(shop):
    """A worker that lacks descriptors for its queues exits with the reason."""

    def limit_files():
        resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))

    queues = [f"many{number}" for number in range(10)]
    worker = shop.worker(",".join(queues), preexec=limit_files)
    worker.wait()
    assert re.search("Unrecoverable error: ChannelError.*ulimit -n", worker.err())
    shop.bus.busctl("queue", "delete", "--yes", *(f"shop.{name}" for name in queues))


def test_url(shop, send):
    """Each prefix has its own queues. A priority causes one warning, and a host an error."""
    for prefix, queue in ("", "celery"), ("/blog", "blog.celery"):
        send(f"send_to('{URL}{prefix}', priority=5)")
        shop.wait_for_jobs(queue, "waiting", 1)
    assert send.process.err().count("ignores priorities") == 1

    with pytest.raises(RuntimeError, match="busd of this host"):
        send(f"send_to('{URL}example.org/0')")


def test_dotted_url(shop, send):
    """The URL of earlier releases works with broker_transport, and before kombu 5.7 without it."""
    url = "shmbus.celery.broker:///dotted"
    send(f"send_to('{url}', transport='shmbus.celery.broker')")
    shop.wait_for_jobs("dotted.celery", "waiting", 1)

    if send("__import__('kombu').VERSION[:2]") < [5, 7]:
        send(f"send_to('{url}')")
        shop.wait_for_jobs("dotted.celery", "waiting", 2)


def test_stop_and_kill(shop, send):
    """A stop costs the prefetched tasks no attempt. After a kill, another worker runs them."""
    names = send_many(send, "hold", "moved", 4)
    worker = shop.worker("moved", "-l", "debug", name="stopped")
    shop.wait_for("moved-0 started")
    harness.until(lambda: worker.err().count("] received") == 4, "the prefetch")

    # Until its main process has noticed the start, a stopping Celery forgets the task, and never
    # acknowledges it.
    harness.until(lambda: send("inspect('stopped').active()")["stopped@test"], "the active task")
    worker.signal(signal.SIGTERM)
    worker.wait_for_line("Stopping Pool")
    shop.release("moved-0")
    assert worker.wait() == 0, worker.tail()

    worker = shop.worker("moved", name="killed")
    shop.wait_for("moved-1 started")
    assert [job["attempts"] for job in shop.wait_for_jobs("shop.moved", "running", 3)] == [1] * 3
    worker.kill()

    worker = shop.worker("moved", "-P", "threads", "-c", 3)
    shop.wait_for("moved-1 started", times=2)
    for name in names:
        shop.release(name)
    shop.wait_for(*names)
    assert worker.stop() == 0 and shop.journal().count("moved-0") == 1


def test_long_task(shop, send, main_worker):
    """A task that outlasts its lock runs once, even though its worker is too full to poll."""
    shop.bus.busctl("queue", "create", "shop.long", "-c", "share.record.lock.duration.ms=2000")
    worker = shop.worker("long", "--prefetch-multiplier", 1)
    send_many(send, "hold", "long", 1)
    shop.wait_for("long-0 started")

    send("get(echo.apply_async(['after the lock'], countdown=3))")
    assert [job["attempts"] for job in shop.jobs("shop.long", "running")] == [1]
    shop.release("long-0")
    shop.wait_for_jobs("shop.long", "running", 0)
    assert worker.stop() == 0 and shop.journal().count("long-0 started") == 1


def test_health(shop, send, main_worker):
    """A working application leaves health OK."""
    send("get(echo.delay('healthy'))")
    shop.bus.busctl("health")


def test_busd_killed(shop, send, main_worker):
    """Running, waiting and scheduled tasks survive a kill of busd, and so does remote control."""
    send("hold.delay('crash')")
    shop.wait_for("crash started")
    names = send_many(send, "echo", "celery", 20, "crash")
    send("echo.apply_async(['crash later'], countdown=1)")

    shop.bus.kill()
    shop.bus.start()
    shop.release("crash")
    shop.wait_for("crash", "crash later", *names)
    assert send("inspect('main').ping()")


def test_malformed(shop, send, main_worker):
    """Each kind of bad message becomes a dead letter, and the worker continues."""
    for topic in "shop.light", "shop.kombu.transient":
        shop.bus.busctl("produce", topic, stdin='text\n[]\n{"properties": {}}\n')
    send("send_raw('light', 'not JSON')")
    send("send_raw('light', '[1]')")
    send("send_raw('light', 'not compressed', compression='application/x-gzip')")
    send("send_raw('light', '[[], {}, {}]', eta='never')")
    send("app.send_task('unknown', ['x' * 2000000], queue='light')")

    shop.wait_for_jobs("shop.light", "dead", 8)
    harness.until(
        lambda: len(shop.bus.busctl("consume", "-e", "shop.light.dead").stdout) > 2000000,
        "the large dead letter to be readable",
    )
    send("get(echo.apply_async(['still working'], queue='light'))")
    assert send("inspect('main').ping()")


def test_errors(send):
    """A missing daemon and a full disk raise OperationalError, with the text of libbus."""
    with harness.Bus(settings={"data.max.bytes": 32 << 20}) as bus:
        url = f"{URL}?socket.path={bus.socket}&max.block.ms=500"
        with pytest.raises(RuntimeError, match=f"^OperationalError: .*{bus.socket}"):
            send(f"send_to({url!r}, retry=False)")

        bus.start()
        with pytest.raises(RuntimeError, match="^OperationalError: .*(full|data.max.bytes)"):
            send(f"[send_to({url!r}, args=['x' * 1000000]) for _ in range(40)]")


def test_fails_sooner(send):
    """With the guide's settings, a send via a busd that has stopped fails with their timeout."""
    query = re.search(r"`\?(\S*)`\s+to\s+fail\s+sooner", GUIDE)[1].replace("5000", "1000")
    with harness.Bus() as bus:
        bus.start()
        url = f"{URL}?socket.path={bus.socket}&direct=never"
        send(f"send_to('{url}&{query}')")
        bus.kill()
        with pytest.raises(RuntimeError, match="^OperationalError: .*delivery.timeout.ms"):
            send(f"send_to('{url}&{query}', retry=False)")


@pytest.mark.root
def test_two_users(python):
    """With the guide's definitions, a sender and a worker need no right to create topics."""

    def as_user(uid):
        def change_user():
            os.setgroups([])
            os.setgid(uid)
            os.setuid(uid)

        return {"preexec": change_user, "variables": {"RESULTS": "rpc://"}}

    with harness.Bus() as bus:
        bus.directory.chmod(0o755)
        bus.start()
        shop = Shop(bus, python)
        send = shop.sender(**as_user(60001))
        with pytest.raises(RuntimeError, match="^OperationalError: .*not authorized"):
            send("echo.delay('early')")

        definitions = DEFINITIONS.replace(":www-data", ":60001").replace(":celery", ":60002")
        bus.busctl("apply", "/dev/stdin", stdin=definitions)
        worker = shop.worker("celery", **as_user(60002))
        assert send("get(retry_once.delay())") == 1
        assert send("inspect('other').ping()")

        send("echo.apply_async(['tomorrow'], countdown=86400)")
        shop.wait_for_jobs("shop.celery", "scheduled", 1)
        assert shop.sender(**as_user(60002))("purge('celery')") == 1
        assert worker.stop() == 0 and "not as declared" not in worker.err()
        bus.busctl("health")

        worker = shop.worker("missing", **as_user(60002))
        worker.wait()  # Celery 5.2 has the status 0 even after an error
        assert re.search("Unrecoverable error: ChannelError.*not authorized", worker.err())


@pytest.mark.parametrize("topic", ["shop.celery", "shop.kombu.transient"])
def test_fail_over(python, send, topic):
    """No task is lost with the broker that leads {topic}, and remote control continues."""
    with cluster.Cluster() as brokers:
        # The transport creates the topics, and chooses their replicas.
        send(f"send_to('{URL}/shop?socket.path={brokers.node(1).socket}', args=['first'])")
        brokers.wait_healthy()
        leader = brokers.leader(topic)
        first, second = brokers.others(leader)

        shop = Shop(first, python)
        send, worker = shop.sender(), shop.worker("celery", bus=second)
        send("hold.delay('running')")
        shop.wait_for("running started")
        names = send_many(send, "echo", "celery", 20, "before")
        send("echo.apply_async(['later'], countdown=1)")

        leader.kill()
        names += send_many(send, "echo", "celery", 20, "after")
        shop.release("running")
        shop.wait_for("running", "later", *names)
        assert send("inspect('other').ping()")
        assert worker.stop() == 0, worker.tail()
