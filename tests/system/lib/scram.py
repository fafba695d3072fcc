# SPDX-License-Identifier: Apache-2.0
"""The client side of SCRAM (RFC 5802), built on Python's library and independent of the
transport."""

import base64
import hashlib
import hmac
import os


def salted(password, salt, iterations, digest="sha256"):
    """Returns the salted password, which is all that a server ever learns of a password."""
    return hashlib.pbkdf2_hmac(digest, password.encode(), salt, iterations)


class Login:
    """One exchange: the client sends first() and last(), then expects server() in return."""

    def __init__(self, user, password, digest="sha256"):
        self.password, self.digest = password, digest
        self.nonce = base64.b64encode(os.urandom(12)).decode()
        self.bare = f"n={user},r={self.nonce}"
        self.auth_message = self.key = None

    def first(self):
        return f"n,,{self.bare}".encode()

    def sign(self, key, text):
        return hmac.digest(key, text, self.digest)

    def last(self, challenge):
        """Returns the client-final message for the server-first message `challenge`."""
        fields = dict(word.split("=", 1) for word in challenge.decode().split(","))
        assert (
            fields["r"].startswith(self.nonce) and len(fields["r"]) >= len(self.nonce) + 20
        ), fields

        self.key = salted(
            self.password, base64.b64decode(fields["s"]), int(fields["i"]), self.digest
        )
        plain = f"c=biws,r={fields['r']}"
        self.auth_message = f"{self.bare},{challenge.decode()},{plain}".encode()

        client = self.sign(self.key, b"Client Key")
        signature = self.sign(hashlib.new(self.digest, client).digest(), self.auth_message)
        proof = bytes(a ^ b for a, b in zip(client, signature))
        return f"{plain},p={base64.b64encode(proof).decode()}".encode()

    def server(self):
        """Returns the expected server-final message, which proves that the server has the
        credential."""
        return b"v=" + base64.b64encode(
            self.sign(self.sign(self.key, b"Server Key"), self.auth_message)
        )
