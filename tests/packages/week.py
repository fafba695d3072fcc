# SPDX-License-Identifier: Apache-2.0
"""An operator's ordinary week on three hosts, with the shipped units under systemd.

Unprivileged programs and a forwarder run on host-a all week, and nothing restarts a program that
fails. After each chore they must all work, no request may have been denied, and the health of every
host must return to OK by itself. The commands are taken from the pages in docs."""

import contextlib
import re

import forwarding
import harness
import how_to
import nspawn
import pytest

ONE_HOST = how_to.sections(how_to.read("one-host"))
REMOTE_CLIENTS = how_to.sections(how_to.read("remote-access"), level=3)
FOLLOWED_BY_PRODUCTION_SH = "Three programs", "A monitor", "Changing the definitions"

PROGRAMS = {
    "producer": "produce orders <>input",
    "consumer": "consume -G reports orders >>consumed",
    "worker": "work --print jobs >>worked",
    "server": "reply echo",
}
PROGRAM_UNIT = """[Unit]
After=shmbus.service
[Service]
User=app
WorkingDirectory=/srv/app
ExecStart=/bin/sh -c 'exec shmbusctl {}'
[Install]
WantedBy=multi-user.target
"""
SCRAPE = """from urllib.request import urlopen
print(urlopen("http://127.0.0.1:9644/metrics").read())
"""


def install_files(host):
    """Does what `make install` would for /usr/local, whichever prefix this build has."""
    forwarder = "/usr/local/bin/shmbus-forward"
    host.copy(harness.BUILD / "busd/busd", "/usr/local/sbin/busd")
    host.copy(harness.BUILD / "tools/busctl/busctl", "/usr/local/bin/shmbusctl")
    host.copy(harness.BUILD / "tools/forward/shmbus-forward", forwarder)

    names = {"sbindir": "/usr/local/sbin", "BUSD": "busd", "FORWARD": forwarder}
    names |= {"bindir": "/usr/local/bin", "SHMBUSCTL": "shmbusctl"}
    for source, target in (
        ("busd/shmbus.service.in", "systemd/system/shmbus.service"),
        ("busd/shmbus.sysusers", "sysusers.d/shmbus.conf"),
        ("tools/forward/service.in", "systemd/system/shmbus-forward@.service"),
        ("tools/forward/shmbus-forward.conf", "sysusers.d/shmbus-forward.conf"),
    ):
        text = (harness.SOURCE / source).read_text()
        host.write(f"/usr/local/lib/{target}", re.sub(r"@(\w+)@", lambda at: names[at[1]], text))
    host.write("/etc/shmbus/busd.conf", "")


def install_service(host):
    install_files(host)
    host.run("systemd-sysusers; busd --system --check-config")
    host.run("systemctl enable --now shmbus")


def run_as_root(host, text):
    """Runs the commands that a guide gives to root, and compares their output."""
    for prompt, line, shown in how_to.commands(text):
        if prompt == "host-a#":
            how_to.check_output(host.run(line, stdin="PASSWORD\n"), shown)


def as_user(name):
    return f"setpriv --reuid {name} --regid {name} --init-groups"


class Week:
    def __init__(self, center, hosts):
        self.center, self.hosts, self.a = center, hosts, hosts[0]
        self.orders = []
        self.sections = {
            title: text
            for title, text in ONE_HOST.items()
            if "host-a#" in text and title not in FOLLOWED_BY_PRODUCTION_SH
        }

    def follow(self, *titles, host=None):
        for title in titles:
            run_as_root(host or self.a, self.sections.pop(title))

    def verify(self):
        order = f"order-{len(self.orders)}"
        self.orders.append(order)
        self.a.run(f"echo {order} 1<>/srv/app/input")
        self.a.run(f"echo {order} | {as_user('app')} shmbusctl produce jobs")

        self.a.until(f"grep -x {order} /srv/app/consumed && grep -x {order} /srv/app/worked")
        assert order in self.a.run(f"{as_user('app')} shmbusctl request -t 60s echo {order}").stdout
        assert self.a.run("shmbusctl consume -e orders").stdout.split() == self.orders
        harness.until(
            lambda: order in self.center.busctl("consume", "-e", "orders", check=False).stdout,
            f"{order} at the center",
        )

        for host in self.hosts:
            host.until("shmbusctl health")
            journal = host.run("journalctl -u 'shmbus*' -u 'app-*'").stdout
            assert "ready in" in journal, journal
            faults = re.findall(r".*(?:denied \w+ request|not authorized|Failed with).*", journal)
            assert not faults, faults

    def install(self):
        for host in self.hosts:
            install_service(host)

        port = self.center.kafka()[0][1]
        link = f"OPTIONS=--to {nspawn.OUTSIDE}:{port}\nTOPICS=orders\n"
        self.a.write("/etc/shmbus/forward/up.conf", link)
        for name, arguments in PROGRAMS.items():
            self.a.write(f"/etc/systemd/system/app-{name}.service", PROGRAM_UNIT.format(arguments))

        self.a.run(
            f"""systemd-sysusers --inline 'u app -' 'm app shmbus'
            install -d -o app /srv/app; mkfifo -m 666 /srv/app/input
            shmbusctl topic create orders
            shmbusctl queue create jobs
            shmbusctl acl add app -t 'echo*' -g echo -o all --keep-defaults
            shmbusctl acl add shmbus-forward -t 'shmbus-forward.*' --exclusive \\
                -o create,write,read,describe-configs
            systemctl enable --now shmbus-forward@up app-{{{",".join(PROGRAMS)}}}"""
        )
        self.a.until("shmbusctl queue describe echo")

    def run_one_broker(self):
        """Follows a broker from its start to its removal, on a host that is not needed yet."""
        host = self.hosts[2]
        host.run("systemd-sysusers --inline 'u '{anna,bert,carl,prometheus}' -'")
        host.run("usermod -aG shmbus anna; usermod -aG shmbus bert; usermod -aG shmbus-admin carl")
        salaries = "[topic salaries]\ndirect = user:bert\nreaders = user:anna\n"
        host.run("shmbusctl apply /dev/stdin", stdin=salaries)
        self.follow("Starting and stopping", "Checking that it works", "Sizing", host=host)
        self.follow("The web console", "Prometheus", host=host)
        self.follow("Making a backup", "Restoring a backup", host=host)

        # The restored bus has the topic and its rights.
        host.run(f"echo 100 | {as_user('bert')} shmbusctl produce -X direct=require salaries")
        assert host.run(f"{as_user('anna')} shmbusctl consume -e salaries").stdout == "100\n"
        done = host.run(f"echo 200 | {as_user('anna')} shmbusctl produce salaries", check=False)
        harness.expect_failure(done, 1, "access.write")
        host.run(f"{as_user('carl')} shmbusctl topic delete --yes salaries")

        metrics = host.run(f"{as_user('prometheus')} python3", stdin=SCRAPE).stdout
        assert "shmbus_data_used_bytes" in metrics, metrics

        host.run("shmbusctl topic create frames --memory 64m")
        host.run("echo frame | shmbusctl produce frames")
        self.follow("Removing everything", host=host)
        assert host.run("find /dev/shm /var/lib -name 'shmbus*'").stdout == ""

        # The journal has the rejection of anna's record, which verify() would take for a fault.
        host.run("journalctl --rotate --vacuum-size=1")
        install_service(host)

    def admit_a_client(self):
        *steps, client = (text for title, text in REMOTE_CLIENTS.items() if title[0].isdigit())
        run_as_root(self.a, "".join(steps))

        laptop = self.hosts[1]
        laptop.copy(self.a.path("/etc/shmbus/host.pem"), "/root/host.pem")
        for name, content in how_to.files(client).items():
            laptop.write(f"/root/{name}", content)

        self.orders.append("tea")
        printed = [laptop.run(line).stdout.split() for _, line, _ in how_to.commands(client)]
        assert printed == [[], self.orders, self.orders[:1]], printed

    def change_a_setting(self):
        self.follow("Changing a setting")

        # A renewed key often belongs to root.
        self.a.run("chown root /etc/shmbus/host.key")
        check = self.a.run("busd --system --check-config", check=False)
        harness.expect_failure(check, 78, "host.key: Permission denied")
        assert self.a.run("systemctl reload shmbus", check=False).returncode != 0
        self.a.until("grep host.key <(shmbusctl health)")
        self.a.run("chown shmbus /etc/shmbus/host.key; systemctl reload shmbus")

    def move_the_data(self):
        self.follow("Moving the data to another disk")

    def back_up_on_a_full_disk(self):
        """The bus is on /mnt/ssd by now, and may delete records. Its backup does not fit there."""
        self.a.run(
            """shmbusctl config set data.full.policy=delete
            shmbusctl topic create scans
            head -c 45M /dev/urandom | base64 -w 65536 | shmbusctl produce scans
            fallocate -l $(($(df --output=avail -m /mnt/ssd | tail -n 1) - 50))M /mnt/ssd/photos"""
        )
        self.verify()

        done = self.a.run("shmbusctl backup /mnt/ssd/monday", check=False)
        harness.expect_failure(done, 1, "the copy needs", "another disk")
        assert self.a.run("ls /mnt/ssd").stdout.split() == ["photos", "shmbus"]
        self.verify()

        self.a.run("shmbusctl backup /mnt/backup/sunday")
        assert self.a.run("shmbusctl consume -e scans | wc -l").stdout == "960\n"
        self.a.run(
            """rm -r /mnt/ssd/photos /mnt/backup/sunday
            shmbusctl topic delete --yes scans
            shmbusctl config unset data.full.policy"""
        )

    def reboot(self):
        self.a.shut_down()
        self.a.boot()

    def form_a_cluster(self):
        for host in self.hosts:
            host.run(f"echo 'cluster.listener = {host.name}:9192' >> /etc/shmbus/busd.conf")
            if host is not self.a:
                token = self.a.run("shmbusctl cluster invite").stdout
                host.run("install -m 600 -o shmbus /dev/stdin /etc/shmbus/token", stdin=token)
            host.run("systemctl restart shmbus")

        self.a.until("shmbusctl cluster status")
        self.a.run("shmbusctl topic alter orders -r 3")

    def restart_in_turn(self):
        for host in self.hosts:
            host.run("systemctl restart shmbus")
            host.until("shmbusctl cluster status")

    def reboot_in_turn(self):
        for host in self.hosts:
            host.shut_down()
            host.boot()
            host.until("shmbusctl cluster status")

    def back_up(self):
        def invoices():
            return sorted(self.a.run("shmbusctl consume -e -J invoices").stdout.splitlines())

        self.a.run("shmbusctl topic create invoices -p 2")
        self.a.run("seq -f %g:paid 20 | shmbusctl produce -k : -H from=shop invoices")
        before = invoices()
        self.follow("Getting one topic back from a backup")
        assert len(before) == 20 and invoices() == before

    def delete_things(self):
        self.a.run(
            """shmbusctl consume -G audit -c 1 invoices
            shmbusctl consume -G abandoned -c 1 orders
            shmbusctl queue create old; echo job | shmbusctl produce old
            shmbusctl group delete --yes audit
            shmbusctl queue delete --yes old
            shmbusctl topic delete --yes invoices"""
        )
        self.follow("Reading records again")
        self.follow("Deleting records and topics")
        run_as_root(self.a, REMOTE_CLIENTS["Revoking the access"])


CHORES = (
    Week.install,
    Week.run_one_broker,
    Week.admit_a_client,
    Week.change_a_setting,
    Week.move_the_data,
    Week.back_up_on_a_full_disk,
    Week.reboot,
    Week.form_a_cluster,
    Week.restart_in_turn,
    Week.reboot_in_turn,
    Week.back_up,
    Week.delete_things,
)


@pytest.mark.needs("ip", "kcat", "openssl", "pgrep", "systemd-nspawn")
@pytest.mark.root
@pytest.mark.needs("librdkafka-dev", found=forwarding.PROGRAM.exists())
@pytest.mark.slow
def test_live_the_week():
    """No chore stops a program or leaves a warning."""
    nspawn.isolate()  # starts pytest again, so this must be the only case of the file

    settings = {"listeners": f"{nspawn.OUTSIDE}:0", "allow.anonymous.remote": "true"}
    with harness.Bus(settings=settings) as center, contextlib.ExitStack() as stack:
        center.start()
        hosts = [stack.enter_context(nspawn.Host(center.directory, n)) for n in nspawn.ADDRESSES]

        week = Week(center, hosts)
        for chore in CHORES:
            print(f"# {chore.__name__}", flush=True)
            chore(week)
            week.verify()
        assert not week.sections, f"no chore follows {list(week.sections)}"
