// SPDX-License-Identifier: Apache-2.0
//! Tests publishers and subscribers against the busd at `$BUS_SOCKET`.

use shmbus::*;
use std::thread;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

fn next_value(subscriber: &mut Subscriber) -> Result<String> {
    let message = subscriber.receive(PATIENCE)?.expect("a message");
    Ok(String::from_utf8(message.value.unwrap()).unwrap())
}

#[test]
fn a_publisher_creates_its_topic() -> Result<()> {
    let config = Config::new();
    let bus = Bus::open(&config)?;
    let mut subscriber = Subscriber::new(&bus, &["created"], &config)?;
    let publisher = Publisher::new(&bus, "created", &config)?;
    publisher.publish("a")?;
    publisher.publish_message(&Message::new().key("room/1").value("b"))?;

    assert_eq!(next_value(&mut subscriber)?, "a");
    assert_eq!(subscriber.receive(PATIENCE)?.unwrap().key.unwrap(), b"room/1");

    let on_disk = Publisher::new(&bus, "created", &config.set("create.topics", "disk"));
    assert_eq!(on_disk.unwrap_err().code(), ErrorCode::TOPIC_ALREADY_EXISTS);
    Ok(())
}

#[test]
fn a_subscriber_keeps_its_positions() -> Result<()> {
    let config = Config::new();
    let bus = Bus::open(&config)?;
    let control = Publisher::new(&bus, "control", &config)?;
    let camera = Publisher::new(&bus, "camera", &config)?;
    control.publish("old")?;

    let mut subscriber = Subscriber::new(&bus, &["control"], &config)?;
    for value in ["a", "b", "c"] {
        control.publish(value)?;
    }
    assert_eq!(next_value(&mut subscriber)?, "a");
    subscriber.subscribe("camera")?;
    assert_eq!(next_value(&mut subscriber)?, "b");
    subscriber.unsubscribe("control")?;
    camera.publish("x")?;
    assert_eq!(next_value(&mut subscriber)?, "x");
    assert!(subscriber.receive(Duration::ZERO)?.is_none() && subscriber.fd().is_ok());

    subscriber.stopper().stop();
    assert!(subscriber.is_stopped() && subscriber.receive(None)?.is_none());

    let mut all = Subscriber::new(&bus, &["control"], &config.set("assign.start", "all"))?;
    assert_eq!(next_value(&mut all)?, "old");
    Ok(())
}

#[test]
fn a_publisher_grows_its_topic() -> Result<()> {
    let config = Config::new();
    let bus = Bus::open(&config)?;
    let publisher = Publisher::new(&bus, "grows", &config)?;
    let mut subscriber = Subscriber::new(&bus, &["grows"], &config)?;
    let large = "x".repeat(2 << 20);
    publisher.publish(&large)?;
    assert!(next_value(&mut subscriber)? == large);

    let bounded = Publisher::new(&bus, "bounded", &config.set("create.topics", "4m"))?;
    assert_eq!(bounded.publish(&large).unwrap_err().code(), ErrorCode::MESSAGE_TOO_LARGE);
    Ok(())
}

#[test]
fn a_subscriber_counts_its_loss() -> Result<()> {
    let bus = Bus::open(&Config::new())?;
    let publisher = Publisher::new(&bus, "lossy", &Config::new().set("create.topics", "256k"))?;
    let mut subscriber = Subscriber::new(&bus, &["lossy"], &Config::new())?;
    for _ in 0..100 {
        publisher.publish([0; 30000])?;
    }

    let first = subscriber.receive(PATIENCE)?.unwrap().offset;
    assert!(first > 0);
    assert_eq!(subscriber.lost_messages()?, first as u64);
    Ok(())
}

#[test]
fn a_publisher_finds_its_subscribers() -> Result<()> {
    let config = Config::new();
    let bus = Bus::open(&config)?;
    let publisher = Publisher::new(&bus, "subscribed", &config)?;
    assert!(!publisher.wait_for_subscribers(1, Duration::ZERO)?);

    let subscriber = Subscriber::new(&bus, &["subscribed"], &config)?;
    assert!(publisher.wait_for_subscribers(1, PATIENCE)? && publisher.has_subscribers()?);
    assert!(!publisher.wait_for_subscribers(2, Duration::ZERO)?);

    // For some seconds after its start, busd is not sure.
    drop(subscriber);
    let deadline = Instant::now() + PATIENCE;
    while publisher.has_subscribers()? {
        assert!(Instant::now() < deadline);
        publisher.wait_for_subscribers(1, Duration::from_millis(50))?;
    }
    Ok(())
}

#[test]
fn a_publisher_waits_when_full() -> Result<()> {
    let config = Config::new().set("create.topics", "256k").set("when.full", "wait");
    let bus = Bus::open(&Config::new())?;
    let publisher = Publisher::new(&bus, "lossless", &config)?;
    let mut subscriber = Subscriber::new(&bus, &["lossless"], &Config::new())?;
    let clone = publisher.clone();
    let sender =
        thread::spawn(move || (0..100).try_for_each(|_| clone.publish([0; 30000]).map(drop)));

    // The sender could fill the topic many times over meanwhile.
    assert!(!publisher.wait_for_subscribers(2, Duration::from_millis(200))?);
    for offset in 0..100 {
        assert_eq!(subscriber.receive(PATIENCE)?.unwrap().offset, offset);
    }
    sender.join().unwrap()
}

#[test]
fn a_subscriber_has_no_group() -> Result<()> {
    let group = Config::new().set("group.id", "none").set("enable.auto.commit", false);
    let bus = Bus::open(&group)?;
    Subscriber::new(&bus, &[], &Config::new())?;

    let own_group = Subscriber::new(&bus, &[], &group);
    assert_eq!(own_group.unwrap_err().code(), ErrorCode::INVALID_CONFIG);
    Ok(())
}

#[test]
fn a_name_starts_at_the_stored_offset() -> Result<()> {
    let bus = Bus::open(&Config::new())?;
    Publisher::new(&bus, "stored", &Config::new())?.publish("old")?;

    let mut consumer = Consumer::new(&bus, &Config::new().set("auto.offset.reset", "latest"))?;
    consumer.assign(&["stored"])?;
    assert_eq!(consumer.position("stored", 0)?, 1);
    consumer.assign(&[String::from("stored")])?;
    assert_eq!(consumer.position("stored", 0)?, 1);
    consumer.assign(&[TopicPartition::all("stored")])?;
    assert_eq!(consumer.position("stored", 0)?, 0);
    Ok(())
}
