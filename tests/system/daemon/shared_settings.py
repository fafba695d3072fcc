# SPDX-License-Identifier: Apache-2.0
"""Tests the layers of the settings that brokers share, while their files differ and change."""

import signal

import cluster
import cluster_load
import harness
from wire_client import connection  # cluster_load has added its directory to the path

TOPIC, BROKER, GROUP = 2, 4, 32
GROUP_AUTHORIZATION_FAILED = 30
APPEND = 2
EVERYONE, RETENTION = "allow.everyone.if.no.acl.found", "log.retention.ms"
MIN_ISR = "min.insync.replicas"
MECHANISMS = "sasl.enabled.mechanisms"
LISTENER = {"listeners": "127.0.0.1:0"}


def state(broker, name, *where):
    rows = broker.json("config", "list", *(where or ["--busd"]))
    return next((row["value"], row["source"]) for row in rows if row["name"] == name)


def expect(brokers, name, value, source):
    brokers.until(
        lambda: all(state(broker, name) == (value, source) for broker in brokers),
        f"{name}={value} from the {source} layer",
    )


def expect_problem(brokers, broker, words):
    brokers.until(lambda: words in broker.busctl("health", check=False).stdout, words)


def restart(broker, settings):
    assert broker.stop() == 0
    broker.settings.update(settings)
    broker.start()


def alter(broker, request, kind, resource, **config):
    resources = [{"ResourceType": kind, "ResourceName": resource, "Configs": [config]}]
    response = cluster_load.call(broker, request, 0, Resources=resources)
    assert response["Responses"][0]["ErrorCode"] == 0, response


def test_edited_files():
    """The cluster follows the files, and health names their differences."""
    with cluster.Cluster(2, settings={"super.users": "User:anna"}) as brokers:
        a, b = brokers
        expect(brokers, "super.users", "User:anna", "static")
        restart(a, {"super.users": None})
        expect_problem(brokers, b, "applies, but is not in the configuration of broker 1")
        conf = b.directory / "busd.conf"
        conf.write_text("")
        assert b.stop() == 0
        del b.settings["super.users"]
        b.start("--config", conf)
        expect(brokers, "super.users", "", "default")
        a.wait_problem("config_differs", present=False, text="all brokers share")

        conf.write_text(f"{EVERYONE} = false\n{RETENTION} = 5s\n")
        b.busd.signal(signal.SIGHUP)
        expect(brokers, EVERYONE, "false", "static")
        assert state(b, RETENTION)[1] == "default"
        expect_problem(brokers, a, f"{RETENTION} does not have the value in")
        a.busctl("config", "set", f"{EVERYONE}=true")
        b.wait_problem("config_differs", text="overridden at run time")
        a.busctl("config", "unset", EVERYONE)
        expect(brokers, EVERYONE, "false", "static")


def test_first_file():
    """The first broker's values outlast AlterConfigs and that broker."""
    own = {RETENTION: -1, MECHANISMS: "SCRAM-SHA-512", "super.users": "User:ANONYMOUS"}
    with cluster.Cluster(0, settings=LISTENER) as brokers:
        a = brokers.add(own)
        b, _ = brokers.add(), brokers.add()
        append = {"Name": MECHANISMS, "ConfigOperation": APPEND, "Value": "PLAIN"}
        alter(a, "IncrementalAlterConfigs", BROKER, "", **append)
        expect(brokers, MECHANISMS, "SCRAM-SHA-512,PLAIN", "dynamic")

        a.busctl("topic", "create", "t", "-r", 3)
        alter(b, "AlterConfigs", TOPIC, "t", Name="segment.ms", Value="5000")
        alter(b, "AlterConfigs", BROKER, "", Name="log.roll.ms", Value="5000")
        assert state(b, MIN_ISR, "-t", "t") == ("2", "default")
        assert state(b, RETENTION) == ("-1", "static")

        # The new host's file lacks the values, but no administrator has deleted them.
        assert a.stop() == 0
        a.settings.update({**dict.fromkeys(own), EVERYONE: "false"})
        brokers.replace(a)
        expect(brokers, EVERYONE, "false", "static")
        expect(brokers, RETENTION, "-1", "static")
        expect_problem(brokers, a, "super.users applies, but is not in")


def test_restored():
    """A restore keeps static values, and health names those that the file lacks."""
    file = {RETENTION: -1, EVERYONE: "false", "super.users": "User:ANONYMOUS", **LISTENER}
    with harness.Bus(settings=file) as old, harness.Bus(settings=file) as new:
        old.start()
        old.busctl("config", "set", "log.roll.ms=9000")
        old.busctl("backup", old.directory / "backup")
        new.busctl("restore", old.directory / "backup", new.data)
        new.start()
        new.wait_problem("config_differs", present=False, text="before a restore")
        alter(new, "AlterConfigs", BROKER, "", Name="log.roll.ms", Value="5000")
        del new.settings[RETENTION], new.settings[EVERYONE]
        restart(new, {})
        assert (state(new, RETENTION)[0], state(new, EVERYONE)[0]) == ("-1", "false")
        new.busctl("config", "unset", EVERYONE)
        new.wait_problem("config_differs", text="before a restore")
        new.busctl("config", "set", f"{RETENTION}=-1")
        restart(new, {})
        new.wait_problem("config_differs", present=False, text="before a restore")


def test_restored_limit():
    """A backup has data.max.bytes only if each broker had all records."""
    with cluster.Cluster(2) as (a, _):
        a.busctl("config", "set", "data.max.bytes=1g")
        for replicas, source in (2, "dynamic"), (1, "default"):
            a.busctl("topic", "create", f"t{replicas}", "-r", replicas)
            with harness.Bus() as new:
                a.busctl("backup", new.directory / "backup")
                new.busctl("restore", new.directory / "backup", new.data)
                new.start()
                assert state(new, "data.max.bytes")[1] == source


def test_short_timeout():
    """A short request.timeout.ms leaves the time to undo it."""
    with cluster.Cluster(2) as (a, b):
        a.busctl("config", "set", "request.timeout.ms=100")
        b.kill()
        done = a.busctl("config", "unset", "request.timeout.ms", check=False)
        assert "no controller responded within 5000 ms" in done.stderr, done


def test_group_settings():
    """Each broker decides on a group's settings as its coordinator does."""

    def change(broker, groups):
        configs = [{"Name": "share.auto.offset.reset", "ConfigOperation": 0, "Value": "earliest"}]
        rows = [{"ResourceType": GROUP, "ResourceName": g, "Configs": configs} for g in groups]
        with connection.Client(broker.kafka()[0]) as anonymous:
            response = anonymous.call("IncrementalAlterConfigs", 0, Resources=rows)
        return [row["ErrorCode"] for row in response["Responses"]]

    with cluster.Cluster(2, settings={**LISTENER, "offsets.topic.num.partitions": 1}) as (a, b):
        for topic in "open", "closed":
            a.busctl("topic", "create", topic)
            a.busctl("produce", topic, stdin="x\n")
            a.busctl("consume", "-G", f"of-{topic}", "-c", 1, topic)
        a.busctl("acl", "add", "--exclusive", "anna", "-t", "closed", "-o", "read")

        for broker in a, b:
            errors = change(broker, ["new", "of-closed", "of-open"])
            assert errors == [0, GROUP_AUTHORIZATION_FAILED, 0], errors


def test_one_file_differs():
    """One file changes neither the session timeout nor automatic creation."""
    changes = {"broker.session.timeout.ms": 90000, "auto.create.topics.enable": "false"}
    with cluster.Cluster(2) as brokers:
        a, b = brokers
        before = {name: state(a, name) for name in changes}
        restart(b, changes)

        expect_problem(brokers, a, "broker.session.timeout.ms does not have the value in")
        assert {name: state(b, name) for name in changes} == before
