// SPDX-License-Identifier: Apache-2.0
//! The Rust program of tests/bindings/exchange.py.

use shmbus::*;

fn write_records(bus: &Bus) -> Result<()> {
    let bytes: Vec<u8> = (0..70000).map(|i| i as u8).collect();
    let one = Headers::new().with("a", "1")?;
    let all =
        Headers::new().with("a", "1")?.with("a", "2")?.with("empty", "")?.with_null("null")?;
    let at = |time| Message::new().timestamp_ms(time);
    let producer = Producer::new(bus, &Config::new())?;
    let topic = producer.topic("exchange")?;
    let first = at(1700000000000).key("k\0y").value(&bytes[..256]).headers(&all);
    for message in [first, at(0).value(""), at(1).key("")] {
        println!("{}", topic.send(&message)?.offset);
    }
    let sent =
        topic.loan(&at(1700000000003).key("loan").headers(&one), bytes.len(), |mut loan| {
            loan.extend_from_slice(&bytes)?;
            loan.commit()
        })?;
    println!("{}", sent.offset);
    Ok(())
}

fn print(bytes: Option<&[u8]>) {
    let digits: String = bytes.unwrap_or_default().iter().map(|b| format!("{b:02x}")).collect();
    print!(" {}{digits}", if bytes.is_some() { "x" } else { "-" });
}

fn read_records(bus: &Bus, count: i64) -> Result<()> {
    let mut consumer = Consumer::new(bus, &Config::new())?;
    consumer.assign(&[TopicPartition::all("exchange")])?;
    while consumer.position("exchange", 0)? < count {
        for record in consumer.poll(None)? {
            print!("{} {}", record.offset(), record.timestamp_ms());
            print(record.key());
            print(record.value());
            for header in record.headers()? {
                print(Some(header.key));
                print(header.value);
            }
            println!();
        }
    }
    Ok(())
}

fn stream_and_crash(bus: &Bus) -> Result<()> {
    let producer = Producer::new(bus, &Config::new())?;
    let topic = producer.topic("crash")?;
    for _ in 0..20000 {
        topic.start_send(&Message::new().value(&[0u8; 100]))?;
    }
    std::process::abort()
}

fn main() -> Result<()> {
    let bus = Bus::open(&Config::new())?;
    match std::env::args().nth(2) {
        Some(count) => read_records(&bus, count.parse().unwrap()),
        None if std::env::args().any(|word| word == "crash") => stream_and_crash(&bus),
        None => write_records(&bus),
    }
}
