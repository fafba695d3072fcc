// SPDX-License-Identifier: Apache-2.0
//! Answers each request with its text in upper case, until it is interrupted. Several servers share
//! the work. A request names the topic for its reply in a header, and its key identifies it.

use shmbus::{Bus, Config, Consumer, Message, Producer, Record, Topic, TopicOptions};
use std::collections::hash_map::{Entry, HashMap};
use std::error::Error;

fn answer(
    producer: &Producer,
    topics: &mut HashMap<String, Topic>,
    request: &Record,
) -> Result<(), Box<dyn Error>> {
    let name = request.header("reply-to")?.and_then(|header| header.value);
    let name = std::str::from_utf8(name.ok_or("the request has no reply-to header")?)?;
    let topic = match topics.entry(name.to_owned()) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(producer.topic(name)?),
    };
    let text = request.value().unwrap_or_default().to_ascii_uppercase();
    topic.send(&Message::new().key(request.key().unwrap_or_default()).value(&text))?;
    Ok(())
}

fn main() -> shmbus::Result<()> {
    let bus = Bus::open(&Config::new())?;
    let options = TopicOptions { partitions: Some(4), ..Default::default() };
    bus.admin().ensure_topic("requests", &options)?;
    let producer = Producer::new(&bus, &Config::new().set("acks", 1))?;
    let mut consumer = Consumer::new(&bus, &Config::new().set("group.id", "servers"))?;
    consumer.subscribe(&["requests"])?;
    let mut topics = HashMap::new();
    loop {
        for request in consumer.poll(None)? {
            if let Err(error) = answer(&producer, &mut topics, request) {
                eprintln!("cannot answer {request:?}: {error}");
            }
        }
    }
}
