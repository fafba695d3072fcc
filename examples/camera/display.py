#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Draws the newest frame of camera.py as a line of text, twice a second, until Ctrl-C."""

import signal
import time

import shmbus

WIDTH = 320


def draw(frame):
    """Stands for a screen that is much slower than the camera."""
    line = "".join("#" if pixel else "-" for pixel in frame.value()[:WIDTH:10])
    print(f"{line} frame {frame.offset()}")
    time.sleep(0.5)


with shmbus.Consumer({"consume.mode": "latest"}, zero_copy=True) as consumer:
    signal.signal(signal.SIGINT, lambda *_: consumer.stop())
    consumer.assign([shmbus.TopicPartition("camera.frames", offset=shmbus.OFFSET_LAST)])
    print("showing camera.frames")

    for frame in consumer:
        draw(frame)
