#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Serves a page that plots the sensor of device.py, and calls its service.

usage: dashboard.py [PORT]

There is no login, so every user of this computer can use the page.
"""

import contextlib
import http.server
import json
import pathlib
import sys
import time

import shmbus

PAGE = pathlib.Path(__file__).with_name("index.html").read_bytes()
COMMANDS = {"/heater/on": "on", "/heater/off": "off"}
SAMPLE_SECONDS = 0.05

heater = shmbus.Requester("heater")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if not self.is_for_loopback():
            self.respond(403, b"Open this page as localhost or 127.0.0.1.")
        elif self.path == "/":
            self.respond(200, PAGE, "text/html")
        elif self.path == "/samples":
            with contextlib.suppress(ConnectionError):  # the user has closed the page
                self.stream_samples()
        else:
            self.respond(404, b"There is no such page.")

    def do_POST(self):
        # Any site that the user visits can make the browser post to this address. The browser names
        # that site in the header Origin.
        is_own_page = self.headers["Origin"] == f"http://{self.headers['Host']}"

        if not (self.is_for_loopback() and is_own_page):
            self.respond(403, b"Only the dashboard's own page may send commands.")
        elif self.path in COMMANDS:
            self.call_heater(COMMANDS[self.path])
        else:
            self.respond(404, b"There is no such command.")

    def is_for_loopback(self):
        """Another site could let its own name resolve to 127.0.0.1, and so pass for this one."""
        return self.headers.get("Host", "").partition(":")[0] in ("127.0.0.1", "localhost")

    def respond(self, status, body, content_type="text/plain"):
        self.send_response(status)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.send_header("Cache-Control", "no-store")
        self.send_header("X-Frame-Options", "DENY")  # another site could disguise the buttons
        self.end_headers()
        self.wfile.write(body)

    def call_heater(self, state):
        try:
            reply = heater.request(state, timeout=2)
        except shmbus.Error as error:
            self.respond(503, str(error).encode())
        else:
            self.respond(200, reply.value())

    def stream_samples(self):
        """Sends server-sent events. The consumer skips to the newest sample, however fast the
        sensor is, and waits for the topic if the device has not started yet."""
        with shmbus.Consumer({"consume.mode": "latest", "allow.missing.topics": True}) as consumer:
            consumer.assign([shmbus.TopicPartition("temperature", offset=shmbus.OFFSET_END)])
            self.respond(200, b"", "text/event-stream")

            while True:
                message = consumer.poll(1)
                if message is None:
                    self.wfile.write(b": no sample\n\n")  # only a write detects a closed page
                    continue

                celsius = json.loads(message.value())["celsius"]
                self.wfile.write(b"data: %.2f\n\n" % celsius)
                time.sleep(SAMPLE_SECONDS)


port = int(sys.argv[1]) if len(sys.argv) > 1 else 8000
with http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
    print(f"open http://127.0.0.1:{server.server_port}/", flush=True)
    with contextlib.suppress(KeyboardInterrupt):
        server.serve_forever()
