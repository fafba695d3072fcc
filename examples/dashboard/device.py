#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Stands for a device: a sensor that sends a temperature, and a service that switches a heater."""

import json
import random
import threading
import time

import shmbus

is_heating = False


def measure(producer):
    celsius = 20.0
    while True:
        target = 60 if is_heating else 20
        celsius += (target - celsius) / 300 + random.gauss(0, 0.1)
        producer.produce("temperature", json.dumps({"celsius": round(celsius, 2)}))
        time.sleep(0.01)


def switch(request):
    """A request names the new state, so it does no harm if a user repeats it."""
    global is_heating
    state = request.value().decode()
    if state not in ("on", "off"):
        raise ValueError("expected on or off")

    is_heating = state == "on"
    return f"The heater is {state}."


with shmbus.AdminClient() as admin:
    admin.create_topic("temperature", memory_bytes="4m", exist_ok=True)

threading.Thread(target=measure, args=(shmbus.Producer(),), daemon=True).start()
shmbus.Server("heater").run(switch)
