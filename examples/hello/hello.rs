// SPDX-License-Identifier: Apache-2.0
//! Sends a greeting, and prints all greetings so far: `cargo run --bin hello`.

use shmbus::{Bus, Config, Consumer, Message, Producer, TopicOptions, TopicPartition};

fn main() -> shmbus::Result<()> {
    let bus = Bus::open(&Config::new())?;
    let options = TopicOptions::new().partitions(1);
    bus.admin().ensure_topic("greetings", &options)?;

    let producer = Producer::new(&bus, &Config::new())?;
    let message = Message::new().value("hello from Rust").partition(0);
    let sent = producer.topic("greetings")?.send(&message)?;

    let mut consumer = Consumer::new(&bus, &Config::new())?;
    consumer.assign(&[TopicPartition::new("greetings", 0, shmbus::OFFSET_BEGINNING)])?;
    let mut records = consumer.records();
    while let Some(record) = records.next_record()? {
        println!("{}", String::from_utf8_lossy(record.value().unwrap_or_default()));
        if record.offset() == sent.offset {
            records.consumer().stop();
        }
    }
    Ok(())
}
