# SPDX-License-Identifier: Apache-2.0
"""The installed third-party clients have the versions pinned in tests/interop/clients."""

import fnmatch
import json
import platform
import subprocess

import harness
import tap

import jobs

CLIENTS = "tests/interop/clients"


def compare(name, pinned, installed):
    if installed:
        tap.case(
            f"{name} is {pinned}", fnmatch.fnmatchcase(installed, pinned), f"found {installed}"
        )
    else:
        tap.missing_dependency(f"{name} is {pinned}", name)


def debian_version(name):
    command = ["dpkg-query", "-W", "-f=${Version}", name]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def npm_version(name):
    path = harness.BUILD / CLIENTS / "node_modules" / name / "package.json"
    return path.exists() and json.loads(path.read_text())["version"].removeprefix("v")


def conda_version(name):
    found = [json.loads(path.read_text()) for path in jobs.CONDA.glob(f"conda-meta/{name}-*.json")]
    return found and found[0]["version"]


if platform.freedesktop_os_release().get("VERSION_CODENAME") == "bookworm":
    for line in (harness.SOURCE / CLIENTS / "debian-packages").read_text().split():
        package, version = line.split("=")
        compare(package, version, debian_version(package))
else:
    tap.skip("Debian packages", "the versions are pinned for Debian 12 only")
for package, version in json.loads((harness.SOURCE / CLIENTS / "package.json").read_text())[
    "dependencies"
].items():
    compare(package, version, npm_version(package))
for line in (harness.SOURCE / CLIENTS / "conda-packages").read_text().split():
    package, version = line.split("=")
    compare(f"{package} (with micromamba)", version, conda_version(package))
tap.done()
