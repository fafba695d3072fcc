#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Reads the frames of camera.cpp as numpy arrays, without copying them.

usage: viewer.py [COUNT]

Prints one line for each of the first COUNT frames (default: those that exist now).
"""

import itertools
import sys

import numpy
import shmbus

# The layout of the camera's struct.
FRAME = numpy.dtype(
    [("number", "=u8"), ("width", "=u4"), ("height", "=u4"), ("pixels", "u1", (480, 640))]
)

with shmbus.Consumer(zero_copy=True) as consumer:
    frames = shmbus.TopicPartition("frames", 0, shmbus.OFFSET_BEGINNING)
    first, end = consumer.get_watermark_offsets(frames)
    count = int(sys.argv[1]) if len(sys.argv) > 1 else end - first
    consumer.assign([frames])
    previous = None
    for message in itertools.islice(consumer, count):
        frame = numpy.frombuffer(message.value(), FRAME)[0]
        pixels = frame["pixels"]
        # The previous frame is still valid: an array keeps its part of the log.
        changed = 0 if previous is None else numpy.count_nonzero(pixels != previous)
        print(
            f"frame {frame['number']}: {frame['width']}x{frame['height']}, "
            f"mean {pixels.mean():.0f}, {changed} pixels changed"
        )
        previous = pixels
