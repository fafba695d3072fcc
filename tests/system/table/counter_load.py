# SPDX-License-Identifier: Apache-2.0
"""Conditional writes for a randomized test, and their rules.

The table `history` is never compacted, so its log shows whether each compare-and-set has replaced
the value that it expected. Plain, compressed and transactional writers set the same key, and
others. The table `counts` is compacted all the time, and has one counter."""

import collections

import harness
import table_client

PROGRAM = harness.BUILD / "tests/system/table/table_client"
WRITERS = {
    "plain": "compression.type=none",
    "compressed": "compression.type=zstd",
    "transactional": "transaction.timeout.ms=2000",
}
UPDATERS = {"swap": "history", "add": "counts"}


class Counters:
    def __init__(self, brokers):
        self.brokers = list(brokers)
        self.clients = collections.defaultdict(list)  # by broker and role; the last may be alive

        create = "table", "create", "-r", len(self.brokers)
        self.brokers[0].busctl(*create, "history", "-cmin.compaction.lag.ms=864000000")
        self.brokers[0].busctl(
            *create, "counts", "-csegment.ms=2000", "-cmin.cleanable.dirty.ratio=0"
        )

    def start(self, broker):
        """Starts those clients of a host that are not running."""
        writers = list(WRITERS)[self.brokers.index(broker) :: len(self.brokers)]
        for role in *UPDATERS, *writers:
            clients = self.clients[broker, role]
            if clients and clients[-1].process.alive():
                continue

            if role in UPDATERS:
                clients.append(table_client.Client(broker, PROGRAM, None))
                clients[-1].start("keep-updating", UPDATERS[role], role)
            else:
                clients.append(table_client.Client(broker, PROGRAM, None, WRITERS[role]))
                clients[-1].start("keep-writing", "history", role)

    def processes(self, broker):
        return [each[-1].process for (host, _), each in self.clients.items() if host is broker]

    def results(self, role):
        """Returns the values that were "done", or that had a "mismatch" or stayed in "doubt"."""
        results = collections.defaultdict(list)
        for client in (
            each for broker in self.brokers for each in self.clients.get((broker, role), [])
        ):
            lines = client.process.out().split("\n")[:-1]
            for status, value in map(str.split, lines):
                results[status].append(value)
            if lines and lines[-1].startswith("begin"):
                results["doubt"].append(results["begin"][-1])
        return results

    def progress(self):
        return min(len(self.results(role)["done"]) for role in UPDATERS)

    def check(self):
        """Ends the clients, and compares their results with the tables."""
        for client in (client for each in self.clients.values() for client in each):
            client.process.kill()
            assert "unexpected" not in client.process.err(), client.process.tail()
        self.check_history()
        self.check_counter()

    def read(self, table):
        reader = table_client.Client(self.brokers[0], PROGRAM, table)
        reader.sync()
        value = reader.get("k")
        reader.close()
        return value

    def check_history(self):
        self.read("history")  # waits for the end of the last transaction
        options = "-e", "-Xisolation.level=read_committed", "-f", "%k %s\\n"
        lines = self.brokers[0].busctl("consume", *options, "history").stdout.splitlines()
        values = [value for key, value in map(str.split, lines) if key == "k"]
        assert set(WRITERS) <= {value.split("-")[0] for value in values}

        # A compare-and-set writes NAME<EXPECTED_NAME.
        swaps = []
        for previous, value in zip(["", *values], values):
            if "<" in value:
                assert value.split("<")[1] == previous.split("<")[0], (previous, value)
                swaps.append(value)

        results = self.results("swap")
        print("swaps:", {status: len(each) for status, each in results.items()})
        assert len(swaps) == len(set(swaps))
        assert set(swaps) - set(results["doubt"]) == set(results["done"])

    def check_counter(self):
        results, total = self.results("add"), int(self.read("counts"))
        print("increments:", {status: len(each) for status, each in results.items()})
        sums = list(map(int, results["done"]))
        assert len(sums) == len(set(sums)) and not results["mismatch"]
        assert max(sums) <= total <= len(sums) + len(results["doubt"])
