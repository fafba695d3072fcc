// SPDX-License-Identifier: Apache-2.0
//! Sends each argument as a request, and prints its reply.

use shmbus::{Bus, Config, Message, Requester};
use std::time::Duration;

fn main() -> shmbus::Result<()> {
    let mut shout = Requester::new(&Bus::open(&Config::new())?, "shout", &Config::new())?;
    for text in std::env::args().skip(1) {
        let reply = shout.request(&Message::new().value(&text), Duration::from_secs(30))?;
        println!("{}", String::from_utf8_lossy(reply.value().unwrap_or_default()));
    }
    Ok(())
}
