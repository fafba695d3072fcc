# SPDX-License-Identifier: Apache-2.0
"""A consumer that records all orders, in ledger.db: python3 -m shop.ledger"""

import contextlib
import json
import signal
import sqlite3

import shmbus

from . import ORDERS
from .declare import declare_orders

SCHEMA = "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, item TEXT, quantity INT)"

# After a crash the latest events arrive again, so an order that is recorded already is ignored.
RECORD = "INSERT OR IGNORE INTO orders VALUES (:id, :item, :quantity)"


def record(event):
    order = json.loads(event.value())

    with contextlib.closing(sqlite3.connect("ledger.db")) as database, database:
        database.execute(SCHEMA)
        is_new = database.execute(RECORD, order).rowcount == 1

    if is_new:
        print(f"ledger: recorded {order['quantity']} x {order['item']}")
    else:
        print("ledger: ignored a repeated order")


def main():
    declare_orders()
    # The bus stores how far this group has read, so the next start continues there.
    with shmbus.Consumer({"group.id": "ledger"}) as consumer:
        signal.signal(signal.SIGTERM, lambda *_: consumer.stop())
        consumer.subscribe([ORDERS])
        for event in consumer:
            record(event)


if __name__ == "__main__":
    main()
