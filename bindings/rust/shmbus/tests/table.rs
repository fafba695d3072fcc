// SPDX-License-Identifier: Apache-2.0
//! Tests tables against the busd at `$BUS_SOCKET`. Each test has a table of its own.

use shmbus::*;
use std::thread;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

fn open(name: &str, ttl: Option<Duration>) -> Result<Table> {
    let bus = Bus::open(&Config::new())?;
    bus.admin().ensure_table(name, ttl, &TopicOptions::new())?;
    Table::new(&bus, name, &Config::new())
}

/// Returns the next change as "KEY=VALUE", or as "KEY" for a deletion.
fn next(table: &mut Table, timeout: Duration) -> Result<Option<String>> {
    Ok(table.watch(timeout)?.map(|change| {
        let parts: Vec<_> = std::iter::once(change.key).chain(change.value).collect();
        String::from_utf8(parts.join(&b'=')).unwrap()
    }))
}

#[test]
fn tables_are_maps() -> Result<()> {
    let (mut table, mut other) = (open("map", None)?, open("map", None)?);
    table.put("arm", "idle")?;
    table.put(b"\0\xff", [])?;
    assert_eq!(table.get("arm")?, Some(&b"idle"[..]));
    assert_eq!(table.get(b"\0\xff")?, Some(&[][..]));
    assert_eq!(table.get("leg")?, None);

    table.start_put("leg", "busy")?;
    table.start_delete(b"\0\xff")?;
    table.flush(None)?;
    other.sync(None)?;
    assert!(other.is_connected()?);
    let entries = other.entries()?;

    // The snapshot outlasts the changes and the handle.
    for (key, _) in &entries {
        other.delete(key)?;
    }
    assert_eq!(other.count()?, 0);
    other.close(None)?;
    assert!(entries.iter().eq([(&b"arm"[..], &b"idle"[..]), (b"leg", b"busy")]));
    Ok(())
}

#[test]
fn tables_compare_and_set() -> Result<()> {
    let (mut table, mut other) = (open("atomic", None)?, open("atomic", None)?);
    assert!(table.compare_and_set("mode", None, Some(b""))?);
    assert!(!other.compare_and_set("mode", None, Some(b"idle"))?);
    assert!(other.compare_and_set("mode", Some(b""), Some(b"busy"))?);
    assert_eq!(table.add("mode", 1).unwrap_err().code(), ErrorCode::INVALID_ARGUMENT);

    assert!(table.compare_and_set("mode", Some(b"busy"), None)?);
    assert_eq!(table.get("mode")?, None);
    assert_eq!((table.add("visits", 1)?, other.add("visits", -3)?), (1, -2));
    Ok(())
}

#[test]
fn tables_reject_misuse() -> Result<()> {
    let bus = Bus::open(&Config::new())?;
    let code = |name| Table::new(&bus, name, &Config::new()).unwrap_err().code();
    assert_eq!(code("misuse.absent"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    bus.admin().create_topic("misuse.plain", &TopicOptions::new())?;
    assert_eq!(code("misuse.plain"), ErrorCode::INVALID_CONFIG);
    let error = open("misuse", Some(Duration::ZERO)).unwrap_err();
    assert_eq!(error.code(), ErrorCode::INVALID_ARGUMENT);

    let table = open("misuse", None)?;
    assert_eq!(table.put("", "value").unwrap_err().code(), ErrorCode::INVALID_ARGUMENT);
    let stopper = table.stopper();
    table.start_put("key", "value")?;
    drop(table);
    stopper.stop();
    assert_eq!(open("misuse", None)?.count()?, 1);
    Ok(())
}

#[test]
fn watchers_get_entries_and_changes() -> Result<()> {
    let (mut table, other) = (open("watched", None)?, open("watched", None)?);
    table.put("arm", "idle")?;
    assert_eq!(next(&mut table, PATIENCE)?.unwrap(), "arm=idle");
    table.rewind()?;
    assert_eq!(next(&mut table, PATIENCE)?.unwrap(), "arm=idle");
    assert_eq!(next(&mut table, Duration::ZERO)?, None);

    thread::scope(|scope| scope.spawn(|| other.delete("arm")).join().unwrap())?;
    assert_eq!(next(&mut table, PATIENCE)?.unwrap(), "arm");

    let stopper = table.stopper();
    thread::spawn(move || stopper.stop());
    assert!(table.watch(None)?.is_none() && table.is_stopped());
    Ok(())
}

#[test]
fn keys_expire() -> Result<()> {
    let mut table = open("expiring", Some(Duration::from_millis(300)))?;

    // On a slow machine, a key may expire before the watcher has got it.
    while next(&mut table, Duration::ZERO)?.is_none() {
        table.put("arm", "here")?;
    }
    assert_eq!(next(&mut table, PATIENCE)?.unwrap(), "arm");
    assert_eq!(table.get("arm")?, None);
    Ok(())
}
