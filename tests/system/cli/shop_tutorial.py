# SPDX-License-Identifier: Apache-2.0
"""Follows the tutorial of the shop. It needs a web framework, so it is not among the quick tests."""

import subprocess

import tap
import tutorial

imports = ["python3", "-c", "import fastapi, uvicorn"]
if subprocess.run(imports, env={"PATH": tutorial.PATH}).returncode == 0:
    tutorial.run("the shop", tutorial.follow, "shop", needs=["curl"])
else:
    tap.missing_dependency("the shop", "python3-fastapi or python3-uvicorn")
tap.done()
