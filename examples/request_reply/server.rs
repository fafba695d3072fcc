// SPDX-License-Identifier: Apache-2.0
//! Replies to each request with its text in upper case. Several servers share the requests.
//! After Ctrl-C or SIGTERM, a server answers its current request and exits.

#[path = "../workers/signals.rs"]
mod signals;

use shmbus::{Bus, Config, Server};

fn main() -> shmbus::Result<()> {
    let bus = Bus::open(&Config::new())?;
    let mut server = Server::new(&bus, "shout", &Config::new())?;
    signals::stop_on_signal(server.stopper());

    server.run(|request| {
        let text = std::str::from_utf8(request.value().unwrap_or_default())?;
        Ok(text.to_uppercase())
    })?;
    server.close(None)
}
