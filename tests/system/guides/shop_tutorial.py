# SPDX-License-Identifier: Apache-2.0
"""Follows the tutorial of the shop. It needs a web framework, so it is not a quick test."""

import subprocess
import pytest
import tutorial


def has_web_framework():
    imports = ["python3", "-c", "import fastapi, uvicorn"]
    return subprocess.run(imports, env={"PATH": tutorial.PATH}).returncode == 0


pytestmark = tutorial.NEEDS


@pytest.mark.needs("curl")
@pytest.mark.needs("python3-fastapi or python3-uvicorn", found=has_web_framework())
def test_shop():
    """The shop."""
    tutorial.follow("examples/shop/README.md")
