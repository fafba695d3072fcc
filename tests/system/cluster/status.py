# SPDX-License-Identifier: Apache-2.0
"""Tests that `busctl cluster status` shows what the health checks of any broker report."""

import json
import os

import cluster
import harness
import pytest
import web

# No timeout ends the faults.
SETTINGS = {
    **web.LISTENER,
    "broker.session.timeout.ms": 120000,
    "replica.lag.time.max.ms": 600000,
    "cluster.auto.rebalance": "false",
    "socket.mode": "0666",
}
OF_THE_MACHINE = ("disk_space", "shared_memory")


def status(broker, *options):
    return broker.busctl("cluster", "status", *options, check=False)


def problems(broker, *options):
    done = status(broker, "--json", *options)
    found = json.loads(done.stdout)["problems"] if done.stdout else [{"text": done.stderr}]
    assert done.returncode == any(p.get("severity") != "warning" for p in found), done
    return [problem for problem in found if problem.get("check") not in OF_THE_MACHINE]


def expect(broker, check, reporters, *options):
    """Waits until exactly these brokers report a problem, and returns its text."""

    def matching():
        found = problems(broker, *options)
        return [p for p in found if (p.get("check"), p.get("brokers")) == (check, reporters)]

    return harness.until(matching, check, detail=lambda: str(status(broker)))[0]["text"]


def expect_none(brokers):
    for broker in brokers:
        harness.until(lambda: not problems(broker), "no error", detail=lambda: str(status(broker)))


@pytest.fixture
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def test_busd_hangs(brokers):
    """A follower hangs, and no timeout removes it."""
    leader, follower, stopped = brokers
    leader.busctl("topic", "create", "orders", "-r", 3)
    assert brokers.leader("orders") is leader
    expect_none(brokers)
    with stopped.paused():
        producer = follower.worker("produce", "orders", 1, 1, "acks=all")
        done = status(stopped, "-t", 1)
        assert done.returncode == 1 and "whether busd is stopped" in done.stderr, done
        text = expect(follower, "stalled_partitions", [1, 2], "-t", 1)
        assert f"orders-0 waits for its follower broker 3 ({stopped.address})" in text, text
        done = status(follower, "-t", 2)
        assert done.returncode == 1 and "error: cannot get the health of broker 3" in done.stdout
        assert "orders-0 waits for its follower" in done.stdout, done
        for broker in (leader, follower):
            assert broker.busctl("health", "-t", 30, check=False).returncode == 2
            assert web.get(broker, "/healthz").status == 503
            assert 'check="stalled_partitions"' in web.get(broker, "/metrics").text
    assert producer.wait() == 0, producer.tail()
    expect_none(brokers)


@pytest.fixture
def hosts():
    with cluster.Cluster(3, hosts=True, settings=SETTINGS) as shared:
        yield shared


@pytest.mark.skipif(
    os.geteuid() != 0 or not harness.has_mount_namespaces(),
    reason="namespaces and other users require root",
)
def test_link_fails(hosts):
    """One host cannot reach a leader."""
    controller, leader, distant = hosts
    leader.busctl("topic", "create", "secret", "-r", 1)  # on that broker
    distant.stop()
    hosts.cut(distant, leader)
    distant.start()
    text = expect(controller, "leader_unreachable", [3])
    assert text.startswith(f"broker 3 ({distant.address}) reports: "), text
    assert f"secret-0 is led by broker 2 ({leader.address})" in text, text
    assert not any(p.get("brokers") == [3] for p in problems(controller, "--local"))

    def status_as_nobody():
        program = controller.program("busctl"), "--socket", controller.socket
        env = harness.without_leak_check(controller.environment())
        arguments = "cluster", "status", "-t", 30
        return controller.run(*program, *arguments, env=env, preexec=harness.drop_root).stdout

    assert "secret-0 is led by" in status_as_nobody()
    controller.busctl("acl", "add", "-x", "nobody", "-d", "-t", "secret", "-o", "describe")
    text = status_as_nobody()
    assert "broker 3 (" in text and "secret" not in text, text
    distant.wait_problem("leader_unreachable")
    hosts.heal()
    distant.wait_problem("leader_unreachable", present=False)
