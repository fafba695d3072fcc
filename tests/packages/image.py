# SPDX-License-Identifier: Apache-2.0
"""Makes the bundle, the wheels and the image's file system of this build, and runs them.

Namespaces and chroot() stand in for a container engine, and DNAT for its published ports."""

import contextlib
import json
import os
import pathlib
import platform
import re
import shlex
import subprocess

import cluster
import forwarding
import harness
import how_to
import pytest

SYSTEM_PYTHON = "/usr/bin/python3"  # the interpreter that python3-yaml is installed for
GLIBC = {"libc.so.6", "libm.so.6", "libpthread.so.0"}
CONTAINERFILE = (harness.SOURCE / "Containerfile").read_text()
IMAGE_ENVIRONMENT = dict(re.findall(r"(?m)^ENV (\w+)=(.*)", CONTAINERFILE))
IMAGE_USER = re.search(r"(?m)^USER (.*)", CONTAINERFILE)[1]
IMAGE_COMMAND = json.loads(re.search(r"(?m)^CMD (.*)", CONTAINERFILE)[1])

# Arguments: the root, pairs of a volume and its path, --, and the command.
ENTER = """
root=$1; shift
mount -t proc proc "$root/proc"; mount --rbind /dev "$root/dev"; mount -t tmpfs shm "$root/dev/shm"
while [ "$1" != -- ]; do mount --bind "$1" "$root$2"; shift 2; done; shift
exec "$@"
"""


pytestmark = [
    pytest.mark.skipif(
        platform.freedesktop_os_release().get("VERSION_CODENAME") != "bookworm",
        reason="the bundle is made on Debian 12",
    ),
    pytest.mark.needs("patchelf"),
]


@pytest.fixture(scope="module")
def bus():
    """A bus that has not started yet. Its directory keeps what the cases have built."""
    with harness.Bus() as shared:
        yield shared


def run(*command, **options):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, **options)
    assert done.returncode == 0, done
    return done.stdout


def bundle_command(directory):
    return ["env", "-C", harness.BUILD, harness.SOURCE / "packaging/bundle.sh", directory]


def relocated_bundle(bus):
    """Returns the bundle, which is made once, and not where it is used."""
    bundle = bus.directory / "relocated"
    if not bundle.exists():
        run(*bundle_command(bus.directory / "made"))
        (bus.directory / "made").rename(bundle)
    return bundle


def image_root(bus):
    root = bus.directory / "root"
    if not root.exists():
        run(harness.SOURCE / "packaging/image.sh", relocated_bundle(bus), root)
    return root


def test_self_contained(bus):
    """The bundle needs only glibc, in any directory."""
    bundle = relocated_bundle(bus)
    program = bus.directory / "hello"
    flags = run("pkg-config", "--cflags", "--libs", bundle / "lib/pkgconfig/libbus.pc").split()
    source = harness.SOURCE / "examples/hello/hello.c"
    run("cc", source, "-o", program, *flags, f"-Wl,-rpath,{bundle}/lib")
    files = program, bundle / "sbin/busd", bundle / "bin/shmbusctl", *bundle.rglob("*.so")
    files += (bundle / "lib/shmbus/bin/shmbus-forward",)
    outside = set(re.findall(rf"(\S+) => (?!{re.escape(str(bundle))})", run("ldd", *files)))
    assert outside <= GLIBC, outside
    licenses = {path.name for path in (bundle / "share/doc/shmbus/licenses").iterdir()}
    assert {"libraft0", "LGPL-3", "libssl3", "libjs-chart.js", "SOURCES"} <= licenses, licenses


def wheels(bus):
    """Returns a directory with both wheels, which are made once."""
    directory = bus.directory / "wheels"
    if not directory.exists():
        directory.mkdir()
        for script in "wheel.sh", "daemon_wheel.sh":
            run(harness.SOURCE / "packaging" / script, relocated_bundle(bus), directory)
    return directory


def test_wheel(bus):
    """The wheel needs only glibc, and runs the README's example."""
    (path,) = wheels(bus).glob("shmbus-*-cp39-abi3-manylinux_2_35_*.whl")
    site = bus.directory / "site"
    run(SYSTEM_PYTHON, "-m", "pip", "install", "--no-index", "--target", site, path)
    libraries = dict(re.findall(r"(\S+) => (\S+)", run("ldd", site / "shmbus/_native.abi3.so")))
    (sources,) = site.glob("*.dist-info/licenses/SOURCES")
    licensed = "libbus libz" + sources.read_text()
    for name in libraries.keys() - GLIBC:
        assert libraries[name].startswith(str(site)) and "-shmbus.so" in name, libraries
        assert name.split("-")[0] in licensed, f"the wheel lacks the license of {name}"
    example = re.search(r"(?s)```python\n(.*?)```", (harness.SOURCE / "README.md").read_text())[1]
    bus.start()
    bus.busctl("topic", "create", "greetings")
    env = bus.environment(extra={"PYTHONPATH": str(site), "BUS_SOCKET": str(bus.socket)})
    done = bus.run(SYSTEM_PYTHON, "-c", example, env=env)
    assert done.stdout == "hello from Python\n" and done.returncode == bus.stop() == 0, done


def test_pip_alone(bus):
    """With both wheels, an unprivileged user has a bus and the fixture."""
    home = wheels(bus)
    bus.directory.chmod(0o755)
    os.chown(home, harness.unprivileged_uid(), -1)

    def as_user(*command, path="/missing"):
        env = {"HOME": home, "PATH": str(path)}
        return run(*command, cwd=home, env=env, preexec_fn=harness.drop_root)

    # pip and pytest are those of the system.
    as_user(SYSTEM_PYTHON, "-m", "venv", "--without-pip", "--system-site-packages", "env")
    python, programs = home / "env/bin/python", home / "env/bin"
    as_user(python, "-m", "pip", "install", "--no-index", *home.glob("*.whl"))
    (package,) = home.glob("env/lib/*/site-packages/shmbus_daemon")
    needed = run("ldd", package / "sbin/busd", package / "bin/shmbusctl")
    assert set(re.findall(rf"(\S+) => (?!{re.escape(str(package))})", needed)) <= GLIBC, needed

    assert as_user(programs / "busd", "--version").startswith("busd (shmbus)")
    assert "OK" in as_user("shmbusctl", "sandbox", "--", "shmbusctl", "health", path=programs)

    (home / "test_it.py").write_text("def test(shmbus_broker): shmbus_broker.restart()\n")
    for conftest in "", 'pytest_plugins = ["shmbus.pytest_plugin"]':
        (home / "conftest.py").write_text(conftest)
        assert "1 passed in" in as_user(python, "-m", "pytest", "test_it.py")


def test_broker_of_bundle(bus):
    """The bundle's Python module finds the bundle's busd."""
    env = {"PATH": "/missing", "PYTHONPATH": relocated_bundle(bus) / "lib/shmbus/python"}
    code = "import shmbus\nwith shmbus.testing.Broker(): shmbus.AdminClient().close()"
    run(SYSTEM_PYTHON, "-B", "-c", code, env=env)


@pytest.mark.needs("openssl")
def test_no_sasl_plugins(bus):
    """The bundle's forwarder loads no plug-in of the host."""
    link = bus.directory / "link"
    link.symlink_to(relocated_bundle(bus) / "bin/shmbus-forward")
    with forwarding.link() as ends:
        ends.program = link
        forwarding.create(ends.edge, "t")
        forwarding.send(ends.edge, "t", ["a"])
        process = ends.forward("--to", "t")
        forwarding.expect(ends.center, "t", ["a"])
        maps = pathlib.Path(f"/proc/{process.pid}/maps").read_text()
    assert "shmbus/libsasl2" in maps and "/sasl2/" not in maps, maps


@pytest.mark.root
@pytest.mark.needs("openssl")
def test_forwarder_in_image(bus):
    """The image forwards over TLS and SCRAM."""
    root = image_root(bus)
    with forwarding.link() as ends:
        mounts = []
        for directory in ends.directory, ends.edge.directory:
            pathlib.Path(f"{root}{directory}").mkdir(parents=True)
            mounts += directory, directory
        command = ["unshare", "--mount", "sh", "-ec", ENTER, "sh", root, *mounts, "--", "env", "-i"]
        command += [f"PATH={IMAGE_ENVIRONMENT['PATH']}", "/usr/sbin/chroot", root, "shmbus-forward"]
        ends.program = bus.directory / "enter"
        ends.program.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        ends.program.chmod(0o755)
        forwarding.create(ends.edge, "t")
        forwarding.send(ends.edge, "t", ["a"])
        ends.forward("--to", "t", properties={"sasl.mechanism": "SCRAM-SHA-256"})
        forwarding.expect(ends.center, "t", ["a"])


def test_newer_glibc(bus):
    """A bundle that needs a newer glibc is rejected."""
    objdump = bus.directory / "fake/objdump"
    objdump.parent.mkdir()
    objdump.write_text('#!/bin/sh\n/usr/bin/objdump "$@" | sed s/GLIBC_2.34/GLIBC_2.36/\n')
    objdump.chmod(0o755)
    env = {**os.environ, "PATH": f"{objdump.parent}:{os.environ['PATH']}"}
    done = bus.run(*bundle_command(bus.directory / "rejected"), env=env)
    harness.expect_failure(done, 1, "needs GLIBC_2.36", "Debian 12")


def services_of_compose_file():
    convert = "import json, sys, yaml; print(json.dumps(yaml.safe_load(sys.stdin)))"
    text = (harness.SOURCE / "compose.yaml").read_text()
    return json.loads(run(SYSTEM_PYTHON, "-c", convert, input=text))["services"]


class Compose:
    """Services in the form of compose.yaml, each with its own network, on a bridge of `host`."""

    def __init__(self, bus, cleanup, services):
        self.services = services
        self.bus, self.root = bus, image_root(bus)
        self.host, self.networks, self.processes = cluster.Network(), {}, {}
        cleanup.callback(self.host.close)
        self.host.ip("link add switch up type bridge", "address add 10.0.0.1/24 dev switch")
        hosts, rules = "", ""
        for number, (name, service) in enumerate(self.services.items(), 2):
            network = self.networks[name] = cluster.Network()
            cleanup.callback(network.close)
            peer = f"peer name eth0 netns /proc/{os.getpid()}/fd/{network.fd}"
            self.host.ip(f"link add port{number} up master switch type veth {peer}")
            network.ip(f"address add 10.0.0.{number}/24 dev eth0", "link set eth0 up")
            hosts += f"10.0.0.{number} {name}\n"
            for address, outer, inner in (port.split(":") for port in service.get("ports", [])):
                rules += f"ip daddr {address} tcp dport {outer} dnat to 10.0.0.{number}:{inner};"
        (self.root / "etc/hosts").write_text(hosts)
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        table = f"""table ip ports {{
            chain publish {{ type nat hook output priority -100; {rules} }}
            chain reply {{ type nat hook postrouting priority 100; ip saddr 127.0.0.1 masquerade; }}
        }}"""
        with self.host.entered():
            pathlib.Path("/proc/sys/net/ipv4/conf/all/route_localnet").write_text("1")
            run("nft", "-f", "-", input=table)

    def command(self, name, arguments):
        """Returns the command that runs `arguments` in a new container of a service."""
        service, mounts = self.services[name], []
        for volume, path in (entry.split(":") for entry in service["volumes"]):
            directory = self.bus.directory / f"volume-{volume}"
            if not directory.exists():
                run("cp", "-a", f"{self.root}{path}", directory)
            mounts += directory, path
        variables = {**IMAGE_ENVIRONMENT, **service.get("environment", {})}
        return [
            *("unshare", "--mount", "--ipc", "sh", "-ec", ENTER, "sh", self.root, *mounts, "--"),
            *("env", "-i", *(f"{key}={value}" for key, value in variables.items())),
            *("/usr/sbin/chroot", f"--userspec={IMAGE_USER}", self.root, *arguments),
        ]

    def succeeds(self, name, *arguments):
        return self.bus.run(*self.command(name, arguments)).returncode == 0

    def execute(self, name, script):
        return run(*self.command(name, ["sh", "-c", script]))

    def logs(self):
        return "".join(process.tail() for process in self.processes.values())

    def up(self):
        """Starts the services in the order of the file, each when its dependencies allow it."""
        for name, service in self.services.items():
            for other, dependency in service.get("depends_on", {}).items():
                if dependency["condition"] == "service_healthy":
                    check = self.services[other]["healthcheck"]["test"][1:]
                    harness.until(lambda: self.succeeds(other, *check), other, detail=self.logs)
                else:
                    assert self.processes[other].popen.wait(harness.TIMEOUT_S) == 0, self.logs()
            command = self.command(name, service.get("command", IMAGE_COMMAND))
            with self.networks[name].entered():
                self.processes[name] = self.bus.spawn(command, name)

    def kcat(self, network, *arguments, stdin=None):
        with network.entered():
            return self.bus.run("kcat", *arguments, stdin=stdin)


@pytest.mark.root
@pytest.mark.needs("ip", "kcat", "nft")
def test_one_docker_run(bus):
    """The guide's docker run serves Kafka clients."""
    text = how_to.sections(how_to.read("containers"))["A broker for Kafka clients"]
    options = re.search(r"(?s)    docker run (.*?) shmbus\n", text)[1]
    service = {
        "ports": re.findall(r"-p (\S+)", options),
        "volumes": re.findall(r"-v (\S+)", options),
        "environment": dict(re.findall(r"-e (\w+)=(\S+)", options)),
    }

    with contextlib.ExitStack() as cleanup:
        compose = Compose(bus, cleanup, {"bus": service})
        compose.up()
        cleanup.callback(compose.processes["bus"].stop)
        compose.processes["bus"].wait_for_line("listening for Kafka clients")

        with compose.host.entered():
            how_to.follow(bus, text, bus.environment())


class Engine:
    """Runs the guide's commands of docker, for one container that has no network."""

    def __init__(self, bus):
        self.bus, self.root = bus, image_root(bus)
        self.prefix = self.busd = None

    def prepare(self, words):
        """Returns the command that enters the image with these options of `docker run`."""
        options, mounts = list(zip(words, words[1:])), []
        for source, path, *_ in (value.split(":") for name, value in options if name == "-v"):
            target = pathlib.Path(f"{self.root}{path}")
            if os.path.isdir(source):
                target.mkdir(exist_ok=True)
            else:
                target.touch()
            mounts += source, path

        command = ["unshare", "--mount", "--ipc", "sh", "-ec", ENTER, "sh", self.root, *mounts]
        command += ["--", "env", "-i"]
        command += [f"{key}={value}" for key, value in IMAGE_ENVIRONMENT.items()]
        return [*command, "/usr/sbin/chroot", f"--userspec={dict(options)['--user']}", self.root]

    def start(self):
        command = ["unshare", "--net", *self.prefix, *IMAGE_COMMAND]
        self.busd = self.bus.spawn(command, "container")
        self.busd.wait_for_line("ready in")

    def docker(self, verb, *words, stdin=None):
        """Returns the result of a command that runs in the foreground, or None."""
        if verb == "exec":
            return self.bus.run(*self.prefix, *words[words.index("bus") + 1 :], stdin=stdin)
        if verb == "run" and "--rm" in words:
            image = words.index("shmbus")
            return self.bus.run(*self.prepare(words[:image]), *words[image + 1 :])

        if verb == "stop":
            assert self.busd.stop() == 0, self.busd.tail()
        else:
            self.prefix = self.prepare(words) if verb == "run" else self.prefix
            self.start()
        return None


@pytest.mark.root
@pytest.mark.parametrize("user", ["another user", "root"])
def test_own_user(bus, user):
    """The image runs as {user}, with a backup."""
    uid = 0 if user == "root" else 61000
    engine, home = Engine(bus), bus.directory / f"home-{uid}"
    (home / "disk").mkdir(parents=True)
    run("chown", "-R", f"{uid}:{uid}", home)
    bus.directory.chmod(0o755)

    def shell(line):
        return run("bash", "-c", line, env={"HOME": home}, user=uid, group=uid, cwd=home)

    sections = how_to.sections(how_to.read("containers"))
    text = sections["Your own user and files"] + sections["Backups"]
    for _, line, shown in how_to.commands(text.replace("/mnt/backup", f"{home}/disk")):
        before, is_docker, arguments = line.partition("docker ")
        output = shell(before.rstrip("| "))
        if not is_docker:
            continue
        if done := engine.docker(*shell(f"printf '%s\\n' {arguments}").splitlines(), stdin=output):
            how_to.check_output(done, shown)

    settings = engine.docker("exec", "bus", "shmbusctl", "config", "list", "--busd").stdout
    assert re.search(r"(?m)^log.retention.ms +(30d|2592000000)", settings), settings
    engine.docker("stop")
    (engine.root / "etc/shmbus/busd.conf").unlink()


@pytest.mark.root
@pytest.mark.needs("ip", "kcat", "nft")
def test_three_brokers(bus):
    """compose.yaml forms a cluster, and restarts it."""
    with contextlib.ExitStack() as cleanup:
        compose = Compose(bus, cleanup, services_of_compose_file())

        def kcat(port, *arguments, **options):
            return compose.kcat(compose.host, "-b", f"127.0.0.1:{port}", *arguments, **options)

        def wait_for_brokers():
            for port in 19092, 19093, 19094:
                harness.until(
                    lambda: kcat(port, "-L", "-m", 1).stdout.count(" at 127.0.0.1:1909") == 3,
                    f"three brokers at port {port}",
                    detail=compose.logs,
                )

        compose.up()
        wait_for_brokers()
        compose.execute("broker2", "shmbusctl topic create t -p 3 -r 3")
        for partition in range(3):  # each has another leader
            done = kcat(19092, "-P", "-t", "t", "-p", partition, stdin=f"{partition}\n")
            assert done.returncode == 0, done
        inside = compose.kcat(compose.networks["invite"], "-b", "10.0.0.2:9092", "-L").stdout
        assert all(f" at broker{n}:9092" in inside for n in (1, 2, 3)), inside

        for process in compose.processes.values():
            process.kill()
        compose.up()
        wait_for_brokers()
        done = kcat(19094, "-C", "-t", "t", "-c", 3)
        assert sorted(done.stdout.split()) == ["0", "1", "2"], done
        value = "x" * 1000
        compose.execute("broker3", f"echo {value} | shmbusctl produce --compression snappy t")
        assert value in compose.execute("broker3", "shmbusctl consume -e t")
