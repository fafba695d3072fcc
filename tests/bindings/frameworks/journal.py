# SPDX-License-Identifier: Apache-2.0
"""Lets tasks report to a test, and wait for it, through files in the current directory."""

import os

import waiting


def record(line):
    with open("journal", "a") as journal:
        journal.write(f"{line}\n")


def hold(name):
    record(f"{name} started")
    waiting.wait_until(lambda: os.path.exists(f"{name}.released"), 300, name)
    record(name)
