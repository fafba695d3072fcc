// SPDX-License-Identifier: Apache-2.0
//! Tests the loop over single records against the busd at `$BUS_SOCKET`.

use shmbus::*;
use std::ops::ControlFlow::{self, Break, Continue};
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::time::{Duration, Instant};

/// Creates a topic with records at the offsets 0, 1 and 2.
fn with_three(name: &str) -> Result<Bus> {
    let bus = Bus::open(&Config::new())?;
    bus.admin().create_topic(name, &TopicOptions::new().partitions(1))?;
    let producer = Producer::new(&bus, &Config::new().set("acks", 1))?;
    producer.topic(name)?.send_many(&["a", "b", "c"].map(|value| Message::new().value(value)))?;
    producer.close(None)?;
    Ok(bus)
}

fn committed(bus: &Bus, group: &str, topic: &str) -> Result<Option<i64>> {
    Consumer::new(bus, &Config::new().set("group.id", group))?.committed(topic, 0)
}

type Action = fn(&Consumer) -> Result<ControlFlow<()>>;

/// What a loop does at offset 1: a name, how many records are handled at its end, and the code.
const ENDS: &[(&str, i64, Action)] = &[
    ("stop", 2, |consumer| {
        consumer.stop();
        Ok(Continue(()))
    }),
    ("wake", 2, |consumer| {
        consumer.waker().wake();
        Ok(Continue(()))
    }),
    ("break", 1, |_| Ok(Break(()))),
    ("stop-break", 1, |consumer| {
        consumer.stop();
        assert!(consumer.is_stopped());
        Ok(Break(()))
    }),
    ("error", 1, |consumer| consumer.position("unassigned", 0).map(|_| Continue(()))),
    ("panic", 1, |_| panic!("ours")),
    ("commit", 2, |consumer| consumer.commit(None).map(Break)),
];

fn run(consumer: &mut Consumer, action: Action, seen: &mut Vec<i64>) -> Result<()> {
    let mut records = consumer.records();
    while let Some(record) = records.next_record()? {
        seen.push(record.offset());
        if record.offset() == 1 && action(records.consumer())?.is_break() {
            break;
        }
    }
    Ok(())
}

#[test]
fn the_end_of_a_loop_decides_what_is_repeated() -> Result<()> {
    let bus = with_three("loop-ends")?;
    for &(name, handled, action) in ENDS {
        for next_step in ["drop", "close", "loop"] {
            let group = format!("loop-{name}-{next_step}");
            let config = Config::new().set("group.id", &group).set("enable.auto.commit", true);
            let mut member = Consumer::new(&bus, &config)?;
            member.subscribe(&["loop-ends"])?;

            let mut seen = Vec::new();
            let result = catch_unwind(AssertUnwindSafe(|| run(&mut member, action, &mut seen)));
            assert_eq!(matches!(result, Ok(Ok(()))), !["error", "panic"].contains(&name), "{name}");
            assert_eq!(seen, [0, 1], "{name}");

            if next_step == "loop" {
                let next = member.records().next_record()?.map(Record::offset);
                assert_eq!(next, (!name.starts_with("stop")).then_some(handled), "{name}");
            }
            match next_step {
                "close" => member.close(None)?,
                _ => drop(member),
            }
            assert_eq!(committed(&bus, &group, "loop-ends")?, Some(handled), "{group}");
        }
    }
    Ok(())
}

#[test]
fn a_loop_commits_within_a_backlog() -> Result<()> {
    let name = "loop-backlog";
    let bus = with_three(name)?;
    let config = Config::new().set("group.id", name).set("auto.commit.interval.ms", 0);
    let mut consumer = Consumer::new(&bus, &config)?;
    consumer.assign(&[name])?;

    let mut records = consumer.records();
    for offset in [0, 1] {
        assert_eq!(records.next_record()?.map(Record::offset), Some(offset));
    }

    let start = Instant::now();
    while committed(&bus, name, name)? != Some(1) {
        assert!(start.elapsed() < Duration::from_secs(60));
    }
    Ok(())
}
