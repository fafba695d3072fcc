# SPDX-License-Identifier: Apache-2.0
"""Several publishers with when.full=wait race for the rolls of a small topic, while busd restarts.

    SHMBUS_ROUNDS   the number of restarts (1); each adds 84,000 messages, so 12 make a million
    SHMBUS_SEED     the seed for the times and the kinds of the restarts"""

import os
import random

import harness
import tutorial
from program import Program

pytestmark = tutorial.NEEDS

ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", 1))
SEED = int(os.environ.get("SHMBUS_SEED", 1))
ROUND_MESSAGES = 84000
PUBLISHERS = 4
EACH = ROUNDS * ROUND_MESSAGES // PUBLISHERS

# The second form sends batches, which the sender thread appends once the topic has been full.
SEND = [
    "for n in range({count}): p.send('news', b'%d %*d' % ({name}, random.randrange(400), n))",
    "for n in range({count}): p.produce('news', b'%d %*d' % ({name}, random.randrange(400), n))",
]

RECEIVE = f"""
expected = [0] * {PUBLISHERS}
for total in range({EACH * PUBLISHERS}):
    name, number = map(int, s.poll(60).value().split())
    assert number == expected[name], (name, number, expected, s.lost_messages())
    expected[name] += 1
    if random.randrange(2000) == 0:
        sum(range(500000))  # work, so that each subscriber is sometimes the slowest
s.lost_messages()
"""


def test_nothing_is_lost(bus):
    """Each subscriber gets each message of each waiting publisher once, and in order."""
    chance = random.Random(SEED)
    bus.start()
    subscribers = [Program(bus) for _ in range(2)]
    publishers = [Program(bus) for _ in range(PUBLISHERS)]
    for subscriber in subscribers:
        subscriber("s = Subscriber('news')")
        subscriber.start(RECEIVE)

    config = {"create.topics": "256k", "when.full": "wait", "buffer.memory": "1m"}
    for publisher in publishers:
        publisher(f"p = Producer({config}); p.partitions('news')")
    publishers[0]("Publisher('news').wait_for_subscribers(2)")
    for name, publisher in enumerate(publishers):
        publisher.start(SEND[name % 2].format(count=EACH, name=name) + "\np.flush()")

    def wait_for_offset(offset):
        def is_reached():
            assert all(each.process.alive() for each in subscribers), [
                each.process.tail() for each in subscribers
            ]
            return bus.partitions("news")[0]["end_offset"] >= offset

        harness.until(is_reached, f"offset {offset}", harness.TIMEOUT_S * 5)

    for number in range(ROUNDS):
        wait_for_offset(number * ROUND_MESSAGES + chance.randrange(ROUND_MESSAGES // 2))
        chance.choice([bus.kill, bus.stop])()
        bus.start()

    wait_for_offset(ROUNDS * ROUND_MESSAGES)
    assert [subscriber.result() for subscriber in subscribers] == [0, 0]
    assert [publisher.result() for publisher in publishers] == [0] * PUBLISHERS
