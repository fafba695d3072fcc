# SPDX-License-Identifier: Apache-2.0
"""The installed third-party clients have the versions pinned in tests/interop/clients."""

import fnmatch
import json
import platform
import subprocess

import harness
import pytest

import jobs

CLIENTS = "tests/interop/clients"


def read_pins(name):
    return [line.split("=") for line in (harness.SOURCE / CLIENTS / name).read_text().split()]


def read_npm_pins():
    return json.loads((harness.SOURCE / CLIENTS / "package.json").read_text())[
        "dependencies"
    ].items()


def expect_pinned(name, pinned, installed):
    if not installed:
        pytest.skip(harness.not_installed(name))
    assert fnmatch.fnmatchcase(installed, pinned), f"found {installed}"


def debian_version(name):
    command = ["dpkg-query", "-W", "-f=${Version}", name]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def npm_version(name):
    path = harness.BUILD / CLIENTS / "node_modules" / name / "package.json"
    return path.exists() and json.loads(path.read_text())["version"].removeprefix("v")


def conda_version(name):
    found = [json.loads(path.read_text()) for path in jobs.CONDA.glob(f"conda-meta/{name}-*.json")]
    return found and found[0]["version"]


@pytest.mark.skipif(
    platform.freedesktop_os_release().get("VERSION_CODENAME") != "bookworm",
    reason="the versions are pinned for Debian 12 only",
)
@pytest.mark.parametrize("package, version", read_pins("debian-packages"))
def test_debian(package, version):
    """{package} is {version}."""
    expect_pinned(package, version, debian_version(package))


@pytest.mark.parametrize("package, version", read_npm_pins())
def test_npm(package, version):
    """{package} is {version}."""
    expect_pinned(package, version, npm_version(package))


@pytest.mark.parametrize("package, version", read_pins("conda-packages"))
def test_conda(package, version):
    """{package} (with micromamba) is {version}."""
    expect_pinned(f"{package} (with micromamba)", version, conda_version(package))
