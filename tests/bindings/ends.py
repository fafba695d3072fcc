# SPDX-License-Identifier: Apache-2.0
"""Tests how long the implicit end of a program waits for busd, in each binding.

Each program opens its handles and prints "ready". At the end of its input, it sends records and
fails. Only the rule for implicit ends limits its waits, since its records have an hour.
"""

import contextlib
import subprocess
import sys

import pytest
import toolchain

pytestmark = [
    toolchain.UNSANITIZED,
    toolchain.NEEDS_CXX,
    toolchain.NEEDS_CARGO,
    toolchain.NEEDS_PYTHON,
]

# With 10 s for each of these producers, a program would exceed the deadline of the test.
PRODUCERS = 8

# Likewise with the 5 s for which each of these would wait for a restart of busd.
CONSUMERS = 16

CPP = """#include <iostream>
#include <shmbus/shmbus.hpp>
using namespace shmbus;
int main(int, char **arguments) try {
    std::string kind = arguments[1];
    Bus bus({{"direct", "never"}, {"delivery.timeout.ms", "1h"}, {"max.block.ms", "1h"}});
    auto await_input = [] {
        std::cout << "ready" << std::endl;
        std::cin.get();
    };

    if (kind == "transaction") {
        Producer producer(bus, {{"transactional.id", "cpp"}});
        Transaction transaction(producer);
        producer.topic("aborted").send({.value = "x"});
        await_input();
        throw std::runtime_error("our error");
    }
    if (kind == "consumers") {
        std::vector<Consumer> consumers;
        for (int i = 0; i < CONSUMERS; i++) {
            consumers.emplace_back(bus, Config{{"group.id", "cpp" + std::to_string(i)}});
            consumers.back().assign({"input"});
            consumers.back().poll().mark_handled();
        }
        await_input();
        throw std::runtime_error("our error");
    }
    if (kind == "table") {
        Table table(bus, "table");
        table.put("cpp", "first");
        await_input();
        table.put_async("cpp", "last");
        throw std::runtime_error("our error");
    }

    std::vector<Topic> topics;
    for (int i = 0; i < PRODUCERS; i++) {
        topics.push_back(Producer(bus).topic("records"));
        topics.back().send({.value = "first"});
    }
    await_input();
    for (Topic &topic : topics)
        topic.send_async({.value = "last"});
    throw std::runtime_error("our error");
} catch (const std::exception &error) {
    std::cerr << error.what() << std::endl;
    return 1;
}
"""

RUST = """use shmbus::*;
fn await_input() {
    println!("ready");
    std::io::stdin().read_line(&mut String::new()).unwrap();
}
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (kind, none) = (std::env::args().nth(1).unwrap(), Config::new());
    let config = Config::new().set("direct", "never").set("delivery.timeout.ms", "1h");
    let bus = Bus::open(&config.set("max.block.ms", "1h"))?;

    if kind == "transaction" {
        let producer = Producer::new(&bus, &Config::new().set("transactional.id", "rust"))?;
        return producer.transaction(|| {
            producer.topic("aborted")?.send(&Message::new().value("x"))?;
            await_input();
            Err("our error".into())
        });
    }
    if kind == "consumers" {
        let mut consumers = Vec::new();
        for i in 0..CONSUMERS {
            let group = Config::new().set("group.id", format!("rust{i}"));
            let mut consumer = Consumer::new(&bus, &group)?;
            consumer.assign(&["input"])?;
            consumer.poll(None)?.mark_handled();
            consumers.push(consumer);
        }
        await_input();
        return Err("our error".into());
    }
    if kind == "table" {
        let table = Table::new(&bus, "table", &none)?;
        table.put("rust", "first")?;
        await_input();
        table.start_put("rust", "last")?;
        return Err("our error".into());
    }

    let mut handles = Vec::new();
    for _ in 0..PRODUCERS {
        let producer = Producer::new(&bus, &none)?;
        let topic = producer.topic("records")?;
        topic.send(&Message::new().value("first"))?;
        handles.push((producer, topic));
    }
    await_input();
    for (_, topic) in &handles {
        topic.start_send(&Message::new().value("last"))?;
    }
    Err("our error".into())
}
"""

PYTHON = """import asyncio, contextlib, shmbus, sys
CONFIG = {"direct": "never", "delivery.timeout.ms": "1h", "max.block.ms": "1h"}

def await_input():
    print("ready", flush=True)
    sys.stdin.read()

def send_through(producers):
    for producer in producers:
        producer.send("records", "first")
    await_input()
    for producer in producers:
        producer.produce("records", "last")

def cancel_soon():
    asyncio.get_running_loop().call_soon(asyncio.current_task().cancel, "our error")

async def producers():
    with contextlib.ExitStack() as stack:
        send_through([stack.enter_context(shmbus.Producer(CONFIG)) for _ in range(PRODUCERS)])
        raise KeyError("our error")

async def cancelled_close():
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context
        send_through([await enter(shmbus.Producer(CONFIG)) for _ in range(PRODUCERS)])
        cancel_soon()

async def cancelled_queueing():
    async with shmbus.Producer({"request.timeout.ms": "5s"}) as producer:
        await_input()
        sends = [asyncio.create_task(producer.send_async("records")) for _ in range(CONSUMERS)]
        await asyncio.wait(sends, timeout=0)  # each now waits for its turn to look the topic up
        cancel_soon()

async def consumers():
    with contextlib.ExitStack() as stack:
        for i in range(CONSUMERS):
            consumer = stack.enter_context(shmbus.Consumer({"group.id": f"py{i}"}))
            consumer.assign(["input"])
            consumer.poll(), consumer.poll()
        await_input()
        raise KeyError("our error")

async def table():
    async with shmbus.Table("table", CONFIG) as table:
        table["python"] = "first"
        await_input()
        cancel_soon()
        await table.put_async("python", "last")

async def transaction():
    with shmbus.Producer({"transactional.id": "python"}) as producer, producer.transaction():
        producer.send("aborted", "x")
        await_input()
        raise KeyError("our error")

async def cancelled_commit():
    async with shmbus.Producer({"transactional.id": "task"}) as producer, producer.transaction():
        producer.send("aborted", "x")
        await_input()
        cancel_soon()

asyncio.run(globals()[sys.argv[1]]())
"""


def build_programs(tools):
    """Returns the command of each language."""
    sources = {}
    for suffix, text in ("cpp", CPP), ("rs", RUST), ("py", PYTHON):
        sources[suffix] = tools.directory / f"ends.{suffix}"
        text = text.replace("PRODUCERS", str(PRODUCERS)).replace("CONSUMERS", str(CONSUMERS))
        sources[suffix].write_text(text)

    return {
        "cpp": [tools.compile(sources["cpp"])],
        "rust": [tools.compile_rust(sources["rs"])],
        "python": [sys.executable, sources["py"]],
    }


def start_programs(tools, commands, kinds):
    """Starts a program for each pair of a language and a kind, and returns them by those pairs."""
    for topic in "records", "aborted", "input":
        tools.bus.busctl("topic", "create", topic)
    tools.bus.busctl("produce", "input", stdin="a\nb\n")
    tools.bus.busctl("table", "create", "table")

    programs = {
        (language, kind): tools.bus.spawn(
            [*commands[language], kind], f"{language}-{kind}", env=tools.env, stdin=subprocess.PIPE
        )
        for language, kind in kinds
    }
    for program in programs.values():
        program.wait_for_line("ready")
    return programs


@pytest.mark.slow
def test_waits():
    """An implicit end gives up on an absent busd and reports its loss, but waits for a slow one."""
    with contextlib.ExitStack() as stack:
        absent, slow = (stack.enter_context(toolchain.started()) for _ in range(2))
        commands = build_programs(absent)
        writers = [(language, kind) for language in commands for kind in ("producers", "table")]
        writers.append(("python", "cancelled_close"))
        others = [(each, kind) for each in commands for kind in ("transaction", "consumers")]
        others += [("python", "cancelled_commit"), ("python", "cancelled_queueing")]

        losing = start_programs(absent, commands, writers + others)
        waiting = start_programs(slow, commands, writers)

        # The slow busd does not respond until the programs of the absent one have given up.
        with slow.bus.paused():
            for program in waiting.values():
                program.popen.stdin.close()
            absent.bus.kill()
            for program in losing.values():
                program.popen.stdin.close()

            for key, program in losing.items():
                assert program.wait() == 1 and "our error" in program.err(), program.tail()
                is_reported = "may be lost" in program.err() or "was delivered" in program.err()
                assert is_reported or key in others, program.tail()

        for program in waiting.values():
            assert program.wait() == 1 and "our error" in program.err(), program.tail()
            assert "shmbus: " not in program.err() and "fail" not in program.err(), program.tail()

        values = slow.bus.busctl("consume", "-e", "records").stdout.split()
        assert values.count("first") == values.count("last") == 4 * PRODUCERS
        for language in commands:
            assert slow.bus.busctl("table", "get", "table", language).stdout.strip() == "last"
