#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A stand-in for a mail server, which prints each mail and delivers none, until Ctrl-C.

usage: mail_server.py PORT

It rejects all addresses outside example.com.
"""

import contextlib
import email
import itertools
import socketserver
import sys


class Session(socketserver.StreamRequestHandler):
    """Implements as much of SMTP as the shop's mailer uses."""

    def handle(self):
        self.respond("220 ready")

        for line in self.rfile:
            verb = line[:4].upper()
            if verb == b"RCPT" and b"@example.com>" not in line:
                self.respond("550 no such user")
            elif verb == b"DATA":
                self.receive_mail()
            elif verb == b"QUIT":
                self.respond("221 closing")
            else:
                self.respond("250 ok")

    def receive_mail(self):
        self.respond("354 send the mail")
        lines = itertools.takewhile(lambda line: line != b".\r\n", self.rfile)
        mail = email.message_from_bytes(b"".join(lines))

        print(f"to {mail['To']}: {mail.get_payload().strip()}")
        self.respond("250 ok")

    def respond(self, text):
        self.wfile.write(f"{text}\r\n".encode())


class Server(socketserver.TCPServer):
    allow_reuse_address = True


with Server(("127.0.0.1", int(sys.argv[1])), Session) as server:
    with contextlib.suppress(KeyboardInterrupt):
        print("waiting for mail")
        server.serve_forever()
