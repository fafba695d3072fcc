// SPDX-License-Identifier: Apache-2.0
//! Replies to each request with its text in upper case. Several servers share the requests.

use shmbus::{Bus, Config, Server};

fn main() -> shmbus::Result<()> {
    let bus = Bus::open(&Config::new())?;
    Server::new(&bus, "shout", &Config::new())?.run(|request| {
        let text = std::str::from_utf8(request.value().unwrap_or_default())?;
        Ok(text.to_uppercase())
    })
}
