// SPDX-License-Identifier: Apache-2.0
//! Sends each argument as a request, and prints its reply.

use shmbus::{Bus, Config, Consumer, Headers, Message, Producer, TopicOptions, TopicPartition};
use std::error::Error;
use std::time::{Duration, Instant, SystemTime};

/// Skips the replies to other clients, and repeated replies after a server has failed.
fn await_reply(consumer: &mut Consumer, id: &str) -> Result<String, Box<dyn Error>> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let left = deadline.checked_duration_since(Instant::now()).ok_or("no server replied")?;
        if let Some(reply) = consumer.poll(left)?.iter().find(|r| r.key() == Some(id.as_bytes())) {
            return Ok(String::from_utf8_lossy(reply.value().unwrap_or_default()).into_owned());
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let bus = Bus::open(&Config::new())?;
    let options = TopicOptions { partitions: Some(4), ..Default::default() };
    bus.admin().ensure_topic("requests", &options)?;
    bus.admin().ensure_topic("replies", &TopicOptions::default())?;

    // Take the position before the first request, so that no reply is missed.
    let mut consumer = Consumer::new(&bus, &Config::new())?;
    consumer.assign(&[TopicPartition::new(
        "replies",
        shmbus::ALL_PARTITIONS,
        shmbus::OFFSET_END,
    )])?;
    let producer = Producer::new(&bus, &Config::new().set("acks", 1))?;
    let requests = producer.topic("requests")?;
    let headers = Headers::new().with("reply-to", "replies")?;

    for text in std::env::args().skip(1) {
        let id = format!("{}-{}", std::process::id(), SystemTime::UNIX_EPOCH.elapsed()?.as_nanos());
        requests.send(&Message::new().key(&id).value(&text).headers(&headers))?;
        println!("{}", await_reply(&mut consumer, &id)?);
    }
    Ok(())
}
