# SPDX-License-Identifier: Apache-2.0
"""A certificate authority and certificates for TLS tests, generated with openssl(1)."""

import contextlib
import pathlib
import ssl
import subprocess
import tempfile

import kafka_wire as wire

# EC keys are fast to generate, even on an emulated machine.
KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
RSA_KEY = ("-newkey", "rsa:3072", "-nodes")


def openssl(directory, *arguments):
    subprocess.run(["openssl", *arguments], cwd=directory, check=True, capture_output=True)


def certificate(directory, name, subject, key=KEY, address="127.0.0.1"):
    (directory / "ext").write_text(f"subjectAltName=DNS:localhost,IP:{address}\n")
    openssl(directory, "req", *key, "-keyout", f"{name}.key", "-out", "csr", "-subj", subject)
    signed = [
        "-CA",
        "ca.pem",
        "-CAkey",
        "ca.key",
        "-CAcreateserial",
        "-days",
        "2",
        "-extfile",
        "ext",
    ]
    openssl(directory, "x509", "-req", "-in", "csr", "-out", f"{name}.pem", *signed)


class Authority:
    """A directory with a CA and certificates, and the busd settings that use them."""

    def __init__(self, directory):
        self.directory = directory
        openssl(
            directory,
            *("req", "-x509", *KEY, "-keyout", "ca.key"),
            *("-out", "ca.pem", "-subj", "/CN=test CA", "-days", "2"),
            *("-addext", "keyUsage=critical,keyCertSign"),  # Python 3.13 requires it
        )
        certificate(directory, "server", "/CN=localhost")
        certificate(directory, "anna", "/O=there/CN=anna")

    def settings(self, **more):
        names = {"certificate": "server.pem", "key": "server.key", "ca": "ca.pem"}
        return {**{f"ssl.{n}.location": self.directory / p for n, p in names.items()}, **more}

    def client(self, address, name=None, version=None, suite=None, receive_bytes=None):
        """Returns a TLS connection. `name` selects the client certificate, `suite` a TLS 1.2
        cipher suite."""
        context = ssl.create_default_context(cafile=self.directory / "ca.pem")
        if name:
            context.load_cert_chain(self.directory / f"{name}.pem", self.directory / f"{name}.key")
        if version:
            context.minimum_version = context.maximum_version = version
        if suite:
            context.set_ciphers(suite)

        client = wire.Client(address, receive_bytes)
        client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
        return client


@contextlib.contextmanager
def temporary_directory():
    """Yields a temporary directory for certificates."""
    with tempfile.TemporaryDirectory(prefix="shmbus-tls-") as name:
        yield pathlib.Path(name)
