# SPDX-License-Identifier: Apache-2.0
"""Runs examples/production on `busd --system`, with a real uid for each program, and with
strangers who try each operation. tests/packages/production.sh adds systemd and the packages."""

import os
import re
import shutil
import subprocess

import harness
import how_to
import kafka_wire
import pytest
import toolchain

PYTHON = "/usr/bin/python3"  # any user can run this one
EXAMPLE = harness.SOURCE / "examples/production"
NAMES = "shmbus", "sensor", "doord", "panel", "stranger", "trusted", "admin", "monitor"
UIDS = {name: 61001 + i for i, name in enumerate(NAMES)}
GROUPS = {"shmbus": 61010, "shmbus-direct": 61011, "shmbus-admin": 61012, "shmbus-monitor": 61013}
# The other users are in the group shmbus.
MEMBERS = {"trusted": ["shmbus-direct"], "admin": ["shmbus-admin", "shmbus-direct"]}
MEMBERS["monitor"] = ["shmbus-monitor"]
STRANGERS = "stranger", "trusted"
UIDS["kiosk"] = 61020  # it is a listed caller, and hostile

OTHER_KINDS = """
[topic open]
[table robots]
writers = user:sensor
readers = user:panel
[table locks]
writers = user:doord
[queue mail]
writers = user:sensor
workers = user:panel
"""

pytestmark = [
    pytest.mark.root,
    pytest.mark.step,
    toolchain.UNSANITIZED,
    toolchain.NEEDS_PYTHON,
    pytest.mark.needs("python3", found=os.path.exists(PYTHON)),
]


class Host:
    """The system service, and users that exist only for its processes."""

    def __init__(self, bus):
        self.bus, self.home = bus, bus.directory / "home"
        shutil.copytree(EXAMPLE, self.home)
        shutil.copytree(harness.BUILD / "bindings/python/shmbus", self.home / "shmbus")
        shutil.copy(toolchain.LIBRARY / "libbus.so.0", self.home)

        users = {"root": 0, **UIDS}.items()
        (self.home / "passwd").write_text("".join(f"{n}:x:{i}:{i}::/:/\n" for n, i in users))
        (self.home / "group").write_text("".join(f"{n}:x:{i}:\n" for n, i in GROUPS.items()))
        (self.home / "other.conf").write_text(OTHER_KINDS)

        bus.daemon, self.tool = bus.program("busd"), bus.program("busctl")
        subprocess.run(["chmod", "-R", "u+w,a+rX", bus.directory], check=True)
        os.chown(bus.directory, UIDS["shmbus"], -1)

        variables = {"PYTHONPATH": self.home, "LD_LIBRARY_PATH": self.home}
        self.env = bus.environment(extra={**variables, "BUS_SOCKET": bus.socket})

    def become(self, user):
        def enter():
            for name in "passwd", "group":
                harness.bind_mount(self.home / name, f"/etc/{name}")()
            os.setgroups([GROUPS[name] for name in MEMBERS.get(user, ["shmbus"])])
            os.setgid(UIDS[user])
            os.setuid(UIDS[user])

        return enter

    def start(self):
        self.bus.start("--system", "--config", "/dev/null", preexec=self.become("shmbus"))

    def run(self, user, *command):
        return self.bus.run(*command, stdin="7\n", env=self.env, preexec=self.become(user))

    def busctl(self, user, line):
        return self.run(user, self.tool, *line.split())

    def expect_quiet(self, user, *command):
        """Runs a command that must succeed without a warning, and returns its output."""
        done = self.run(user, *command)
        assert (done.returncode, done.stderr) == (0, ""), done
        return done.stdout

    def spawn(self, user):
        command = PYTHON, "-u", self.home / f"{user}.py"
        return self.bus.spawn(command, user, env=self.env, preexec=self.become(user))


@pytest.fixture(scope="module")
def host():
    with harness.Bus(settings={"listeners": None, "socket.mode": None}) as bus:
        host = Host(bus)
        host.start()
        assert host.expect_quiet("shmbus", host.tool, "apply", "--boot", host.home)
        yield host


FORBIDDEN = (
    "produce readings",
    "produce -X direct=require readings",
    "consume -e readings",
    "consume -G own -c 1 readings",
    "topic alter readings -c access.read=*",
    "topic delete-records --yes readings --before end",
    "topic delete --yes readings",
    "request door open",
    "reply door -- echo forged",
    "produce door",
    "produce door.replies",
    "consume -e door",
    "consume -e door.replies",
    "group delete --yes door",
    "table put robots arm broken",
    "table get robots arm",
    "lock --wait 0 planner -- true",
    "produce mail",
    "produce --delay 1h mail",
    "work -c 1 mail -- true",
    "produce mail.dead",
    "consume -e mail.dead",
)


def expect_closed(host, user):
    for line in FORBIDDEN:
        done = host.busctl(user, line)
        assert done.returncode not in (0, 2), done
        assert re.search("not authorized|no permission", done.stderr), done
        assert "shmbus-definitions(5)" in done.stderr, done

    # A group of the stranger with one of these names would keep the server or worker out.
    for group in "door", "mail":
        assert host.busctl(user, f"group reset --execute {group} open --to end").returncode == 1
        assert host.busctl(user, f"work -c 1 --topic open {group} -- true").returncode == 1
    harness.expect_failure(host.busctl(user, f"apply {host.home}/door.conf"), 1, "not authorized")


def wait_for_path(host, user, topic, access, path):
    row = re.compile(rf"(?m)^ *\d+ +{user} .* {re.escape(topic)} +{access} +{path}\b")

    def clients():
        return host.bus.busctl("client", "list").stdout

    harness.until(lambda: row.search(clients()), f"{user} to {access} {topic}", detail=clients)


def test_guide():
    """The guide quotes the files of the example."""
    shown = how_to.files(how_to.read("one-host"))
    assert sorted(shown) == ["door.conf", "door@.service"]
    for path, text in shown.items():
        assert text in (EXAMPLE / path).read_text(), path


@pytest.mark.parametrize("user", STRANGERS)
def test_before_the_first_server(host, user):
    """Before any program has run, the user {user} is denied each operation."""
    expect_closed(host, user)


def test_example(host):
    """The programs work without a warning, and keep their rights across a restart of busd."""
    programs = [host.spawn(user) for user in ("doord", "panel", "sensor")]
    panel = programs[1]
    panel.wait_for_line("the door is")

    expect_closed(host, "trusted")
    for user, line in (
        ("panel", "reply door -- echo forged"),
        ("panel", "produce door.replies"),
        ("panel", "produce readings"),
        ("sensor", "consume -e readings"),
        ("sensor", "request door open"),
    ):
        harness.expect_failure(host.busctl(user, line), 1, "not authorized")

    # The server takes its requests from shared memory, although it has no direct access.
    wait_for_path(host, "doord", "door", "read", "direct")
    wait_for_path(host, "doord", "door.replies.panel", "write", "direct")
    wait_for_path(host, "sensor", "readings", "write", "busd")
    assert [program.err() for program in programs] == ["", "", ""]
    host.bus.busctl("health")

    assert host.bus.stop() == 0
    host.start()
    answered = panel.out().count("the door is")
    panel.until(lambda _: panel.out().count("the door is") > answered, "another reply")
    assert panel.stop() == 0, panel.tail()
    assert host.expect_quiet("shmbus", host.tool, "apply", "--boot", host.home) == ""


def test_sole_writer(host):
    """With the guide's section for a memory topic, its writer appends directly, but cannot read."""
    text = how_to.sections(how_to.read("one-host"))["Publishing in shared memory"]
    path = host.home / "imu.ini"
    path.write_text("\n".join(re.findall(r"(?m)^    (.*)", text)) + "\n")
    path.chmod(0o644)
    host.expect_quiet("shmbus", host.tool, "apply", path)

    host.expect_quiet("sensor", host.tool, "produce", "-X", "direct=require", "imu")
    assert host.expect_quiet("panel", host.tool, "consume", "-e", "imu") == "7\n"
    harness.expect_failure(host.busctl("sensor", "consume -e imu"), 1, "not authorized")


def test_monitor(host):
    """The commands of the monitor's unit show the lag of a closed group, but it reads no record."""
    host.expect_quiet(
        "panel", host.tool, "group", "reset", "--execute", "panel", "readings", "--to", "end"
    )
    unit = (EXAMPLE / "door-monitor.service").read_text()
    assert re.findall(r"(?m)^SupplementaryGroups=(.*)", unit) == MEMBERS["monitor"]

    lines = re.findall(r"(?m)^ExecStart=/usr/bin/shmbusctl (.*)", unit)
    health, lag = (host.expect_quiet("monitor", host.tool, *line.split()) for line in lines)
    assert health == "SHMBUS OK: no problems\n" and "readings" in lag

    for topic in "readings", "door.replies", "open":
        harness.expect_failure(host.busctl("monitor", f"consume -e {topic}"), 1, "not authorized")


HOSTILE_TRANSACTION = """import shmbus
producer = shmbus.Producer({"transactional.id": "kiosk", "transaction.timeout.ms": 900000})
producer.init_transactions()
producer.begin_transaction()
producer.produce("door", "status")
producer.flush()
producer.commit_transaction()
"""


def test_hostile_caller(host):
    """A listed caller can neither act as another, nor overhear it, nor stop its calls."""
    assert host.expect_quiet("kiosk", host.tool, "request", "door", "status") == "the door works\n"
    for line, message in (
        ("request door open", "only the panel may"),
        ("consume -e door", "not authorized"),
        ("consume -e door.replies.panel", "not authorized"),
        ("request -X reply.topic=door.replies.panel door status", "not authorized"),
        ("produce door.replies.panel", "not authorized"),
        ("topic alter door.replies.panel -c access.read=*", "not authorized"),
        ("topic delete --yes door.replies.panel", "not authorized"),
        ("reply door -- echo forged", "not authorized"),
    ):
        harness.expect_failure(host.busctl("kiosk", line), 1, message)
    assert "without a transaction" in host.run("kiosk", PYTHON, "-c", HOSTILE_TRANSACTION).stderr

    with harness.as_user(UIDS["kiosk"], GROUPS["shmbus"]):
        client = kafka_wire.Client(host.bus.socket)
    with client:
        assert "header bus_user" in client.produce_headers("door", "open", [("bus_user", "panel")])

    assert host.expect_quiet("panel", host.tool, "request", "door", "open") == "the door is open\n"
    for topic in "door.replies", "door.replies.kiosk":
        assert "door is" not in host.expect_quiet("kiosk", host.tool, "consume", "-e", topic)


def test_other_kinds(host):
    """The users of a queue, a table and a lock need no further right, and get no warning."""

    def python(user, text):
        return host.expect_quiet(user, PYTHON, "-c", f"import shmbus\n{text}")

    python(
        "sensor",
        """with shmbus.AdminClient() as admin, shmbus.Producer() as producer:
    admin.ensure_queue("mail")
    admin.ensure_table("robots")
    admin.create_topic("readings", exist_ok=True)
    producer.schedule("mail", "later", delay=0)
with shmbus.Table("robots") as robots:
    robots["arm"] = "idle"
""",
    )
    assert python("panel", "print(shmbus.Table('robots')['arm'])") == "b'idle'\n"
    python("doord", "with shmbus.Lock('planner'): pass")
    python(
        "panel",
        """with shmbus.Queue("mail") as queue:
    next(iter(queue)).reject("no address")
""",
    )
    assert host.expect_quiet("panel", host.tool, "consume", "-c", "1", "mail.dead") == "later\n"

    harness.expect_failure(host.busctl("panel", "table put robots arm busy"), 1, "not authorized")
    harness.expect_failure(host.busctl("sensor", "work -c 1 mail -- true"), 1, "not authorized")
    host.expect_quiet("shmbus", host.tool, "backup", host.bus.directory / "backup")


def test_administrator(host):
    """A member of shmbus-admin applies a queue and a service, but cannot read their records, even
    if it is in shmbus-direct too."""
    path = host.home / "print.ini"
    path.write_text(
        "[queue print]\nshare.delivery.count.limit = 3\nworkers = user:panel\n"
        "[service bell]\nservers = user:doord\n"
    )
    path.chmod(0o644)
    assert host.expect_quiet("admin", host.tool, "apply", path).count("created") == 3
    for user in "admin", "shmbus":
        assert host.expect_quiet(user, host.tool, "apply", path) == ""

    host.expect_quiet("panel", host.tool, "produce", "print")
    for line in "consume -e print", "consume -e print.dead", "work -c 1 print -- true":
        harness.expect_failure(host.busctl("admin", line), 1, "not authorized")

    # The retry needs the rights of a worker, and must not advise deleting a good letter.
    reject = "import shmbus\nwith shmbus.Queue('print') as q: next(iter(q)).reject('no paper')"
    host.expect_quiet("panel", PYTHON, "-c", reject)
    host.expect_quiet("panel", host.tool, "consume", "-c", "1", "print.dead")
    for readers in "self", "self,user:admin":
        host.busctl("admin", f"topic alter print.dead -c access.read={readers}")
        done = host.busctl("admin", "queue retry print")
        harness.expect_failure(done, 1, "not authorized", "topic print")
        assert "delete-records" not in done.stderr, done

    path.write_text("[queue print]\nworkers = user:panel, group:shmbus-admin\n")
    host.expect_quiet("admin", host.tool, "apply", path)
    assert "1 job sent back" in host.expect_quiet("admin", host.tool, "queue", "retry", "print")


def test_declarations(host):
    """Each listed user can declare what it uses, and busd logs no denial."""
    logged = len(host.bus.busd.err())
    text = """import contextlib, shmbus
with shmbus.AdminClient() as admin:
    admin.ensure_queue("mail")
    admin.ensure_queue("mail", config={"share.delivery.count.limit": 20})
    with contextlib.suppress(shmbus.AuthorizationError):
        admin.group_offsets("mail")  # as a sender of Celery does
    admin.ensure_table("robots")
    admin.create_topic("readings", exist_ok=True)
"""
    for user in "sensor", "panel":
        host.expect_quiet(user, PYTHON, "-c", text)
    assert "denied" not in host.bus.busd.err()[logged:]


def test_old_grant(host):
    """The steps in NEWS.md close a service that has the grant of earlier releases."""
    host.busctl("shmbus", "acl add doord -t shout* -g shout -o all --keep-defaults")
    server = host.bus.spawn(
        [host.tool, "reply", "shout"], "server", env=host.env, preexec=host.become("doord")
    )
    server.wait_for_line("serving")
    host.expect_quiet("stranger", host.tool, "request", "shout", "hello")

    (host.home / "shout.conf").write_text("[service shout]\nservers=user:doord\ncallers=user:panel")
    (host.home / "shout.conf").chmod(0o644)
    host.expect_quiet("shmbus", host.tool, "apply", host.home)
    for line in "reply shout -- echo forged", "request shout hello", "consume -e shout":
        harness.expect_failure(host.busctl("stranger", line), 1, "not authorized")

    news = (harness.SOURCE / "NEWS.md").read_text()
    for line in re.findall(r"(?m)^ +sudo shmbusctl (acl remove .*shout.*)", news):
        assert host.busctl("shmbus", line.replace("'", "").replace("app", "doord")).returncode == 0
    assert {each["name"] for each in host.bus.json("acl", "list")} == {"panel"}
    assert "hello" in host.expect_quiet("panel", host.tool, "request", "shout", "hello")
