# SPDX-License-Identifier: Apache-2.0
"""The client's side of SCRAM (RFC 5802), by Python's library: what it says, whoever carries it."""

import base64
import hashlib
import hmac
import os


def salted(password, salt, iterations, digest="sha256"):
    """All that a server is ever told of a password."""
    return hashlib.pbkdf2_hmac(digest, password.encode(), salt, iterations)


class Login:
    """One exchange: first() and last() are sent, and server() is what must come back then."""

    def __init__(self, user, password, digest="sha256"):
        self.password, self.digest = password, digest
        self.nonce = base64.b64encode(os.urandom(12)).decode()
        self.bare = f"n={user},r={self.nonce}"
        self.said = self.key = None

    def first(self):
        return f"n,,{self.bare}".encode()

    def sign(self, key, text):
        return hmac.digest(key, text, self.digest)

    def last(self, challenge):
        """The answer to the server's first message."""
        fields = dict(word.split("=", 1) for word in challenge.decode().split(","))
        assert fields["r"].startswith(self.nonce) and len(fields["r"]) >= len(self.nonce) + 20, fields
        self.key = salted(self.password, base64.b64decode(fields["s"]), int(fields["i"]), self.digest)
        plain = f"c=biws,r={fields['r']}"
        self.said = f"{self.bare},{challenge.decode()},{plain}".encode()
        client = self.sign(self.key, b"Client Key")
        signature = self.sign(hashlib.new(self.digest, client).digest(), self.said)
        proof = bytes(a ^ b for a, b in zip(client, signature))
        return f"{plain},p={base64.b64encode(proof).decode()}".encode()

    def server(self):
        """The server's last message: it knows the password too."""
        return b"v=" + base64.b64encode(self.sign(self.sign(self.key, b"Server Key"), self.said))
