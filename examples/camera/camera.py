#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Simulates a camera that films a white bar, which moves from left to right.

usage: camera.py COUNT

Sends COUNT frames to camera.frames, 30 a second. examples/camera/README.md creates that topic.
"""

import sys
import time

import shmbus

WIDTH, HEIGHT = 320, 240
BAR_WIDTH = 20


def capture(number):
    """Returns a gray-scale frame, with one byte for each pixel."""
    left = 3 * number % (WIDTH - BAR_WIDTH)
    row = bytearray(WIDTH)
    row[left : left + BAR_WIDTH] = b"\xff" * BAR_WIDTH
    return row * HEIGHT


count = int(sys.argv[1])

with shmbus.Producer() as producer:
    for number in range(count):
        producer.send("camera.frames", capture(number))
        time.sleep(1 / 30)

print(f"sent {count} frames")
