# SPDX-License-Identifier: Apache-2.0
"""Uses examples/dashboard in headless Chromium."""

import http.client
import re
import socket
import sys

import browser
import harness
import pytest
import toolchain

pytestmark = toolchain.NEEDS_PYTHON


def start(bus, name, *arguments):
    variables = {"PYTHONPATH": f"{harness.BUILD}/bindings/python", "BUS_SOCKET": str(bus.socket)}
    command = sys.executable, harness.SOURCE / f"examples/dashboard/{name}.py", *arguments
    return bus.spawn(command, name, env=bus.environment(extra=variables))


@pytest.fixture
def port(bus):
    bus.start()
    dashboard = start(bus, "dashboard", 0)
    dashboard.wait_for_line("open ")
    return int(re.search(r":(\d+)/", dashboard.out())[1])


def request(port, method, path, **headers):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=harness.TIMEOUT_S)
    connection.request(method, path, headers=headers)
    with connection.getresponse() as response:
        return response.status


def wait_for_service(port):
    origin = f"http://127.0.0.1:{port}"
    harness.until(lambda: request(port, "POST", "/heater/off", Origin=origin) == 200, "the service")


class TestPage:
    pytestmark = browser.NEEDS

    def test_plot_and_button(self, bus, port):
        """The page plots a sensor that starts later, calls its service, and shows when it ends."""

        def steps(page):
            return page.evaluate("plot.getAttribute('d') ?? ''")

        with browser.Browser() as page:
            page.open(f"http://127.0.0.1:{port}/")
            page.click("button[value=on]")
            page.wait_for_text("no data", "service heater")

            device = start(bus, "device")
            wait_for_service(port)
            page.until(lambda: steps(page).count("L") > 5, "a plot")
            page.click("button[value=on]")
            page.wait_for_text("The heater is on.")
            page.until(lambda: re.search(r"Temperature: [3-6]\d", page.text()), "the heat")

            device.kill()
            page.wait_for_text("no data")

            # The line has a gap where the sensor has stopped.
            start(bus, "device")
            page.until(lambda: re.search("L.*M.*L", steps(page)), "a second line")


def test_other_sites(bus, port):
    """Other sites can neither send commands nor read the sensor."""
    start(bus, "device")
    wait_for_service(port)

    assert request(port, "POST", "/heater/on") == 403
    for origin in "http://other.example", "null", f"http://127.0.0.1:{port + 1}":
        assert request(port, "POST", "/heater/on", Origin=origin) == 403

    rebound = f"localhost.other.example:{port}"
    assert request(port, "POST", "/heater/on", Host=rebound, Origin=f"http://{rebound}") == 403
    assert request(port, "GET", "/samples", Host=rebound) == 403
    assert request(port, "GET", "/heater/on") == 404
    assert "on" not in bus.busctl("consume", "-e", "heater").stdout

    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.2", port))
