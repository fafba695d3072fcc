// SPDX-License-Identifier: Apache-2.0
//! The careless programs in Rust; see ../careless.py. They close nothing, and some of them panic.

#[path = "../../../examples/workers/signals.rs"]
mod signals;

use shmbus::{Bus, Config, Consumer, Message, Producer, Queue, Record, Server, Topic};
use std::{env, io, process};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

fn name_of(input: &Record) -> String {
    String::from_utf8_lossy(input.value().unwrap_or_default()).into_owned()
}

fn store(results: &Topic, name: &str, line: &str) -> Result {
    if line.trim_end() == "fail" {
        return Err("bad input".into());
    }
    results.start_send(&Message::new().key(name).value(line))?;
    println!("done {name}");
    Ok(())
}

fn handle(results: &Topic, name: &str) -> Result {
    println!("start {name}");
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    store(results, name, &line)
}

fn run_sender(results: &Topic) -> Result {
    for (number, line) in io::stdin().lines().enumerate() {
        if let Err(error) = store(results, &number.to_string(), &line?) {
            eprintln!("{error}");
            process::exit(1); // drops nothing
        }
    }
    Ok(())
}

fn run_pipeline(bus: &Bus, results: &Topic) -> Result {
    let mut consumer = Consumer::new(bus, &Config::new().set("group.id", "inputs"))?;
    signals::stop_on_signal(consumer.stopper());
    consumer.subscribe(&["inputs"])?;

    // The work follows the iteration, as when a batch is written to a database.
    while let Some(records) = consumer.next_records()? {
        let batch: Vec<String> = records.iter().map(name_of).collect();
        for name in batch {
            handle(results, &name)?;
        }
    }
    Ok(())
}

fn run_worker(bus: &Bus, results: &Topic) -> Result {
    let mut queue = Queue::new(bus, "inputs", &Config::new())?;
    signals::stop_on_signal(queue.stopper());

    while let Some(job) = queue.poll(None)? {
        job.handle(|job| {
            handle(results, &name_of(job)).unwrap();
            Ok(())
        })?;
    }
    Ok(())
}

fn run_server(bus: &Bus, results: &Topic) -> Result {
    let mut server = Server::new(bus, "inputs", &Config::new())?;
    signals::stop_on_signal(server.stopper());

    server.run(|request| {
        handle(results, &name_of(request)).unwrap();
        Ok(name_of(request))
    })?;
    Ok(())
}

fn main() -> Result {
    let arguments: Vec<String> = env::args().collect();
    let settings = arguments[2..].chunks(2);
    let config = settings.fold(Config::new(), |config, pair| config.set(&pair[0], &pair[1]));

    let bus = Bus::open(&config)?;
    let results = Producer::new(&bus, &Config::new())?.topic("results")?;

    match arguments[1].as_str() {
        "sender" => run_sender(&results),
        "pipeline" => run_pipeline(&bus, &results),
        "worker" => run_worker(&bus, &results),
        _ => run_server(&bus, &results),
    }
}
