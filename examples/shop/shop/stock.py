# SPDX-License-Identifier: Apache-2.0
"""The service that reserves items, in stock.db: python3 -m shop.stock"""

import contextlib
import json
import sqlite3

import shmbus

from . import STOCK

SUPPLY = {"tea": 1_000_000, "cake": 3}

SCHEMA = "CREATE TABLE IF NOT EXISTS reservations (id TEXT PRIMARY KEY, item TEXT, quantity INT)"

# A request may run twice, so an order that has a reservation gets no second one.
RESERVE = """
    INSERT OR IGNORE INTO reservations SELECT :id, :item, :quantity
    WHERE :quantity + (SELECT total(quantity) FROM reservations WHERE item = :item) <= :supply
"""
FIND = "SELECT 1 FROM reservations WHERE id = :id AND item = :item AND quantity = :quantity"


def reserve(request):
    order = json.loads(request.value())

    with contextlib.closing(sqlite3.connect("stock.db")) as database, database:
        database.execute(SCHEMA)
        database.execute(RESERVE, {**order, "supply": SUPPLY.get(order["item"], 0)})
        is_reserved = database.execute(FIND, order).fetchone() is not None

    return json.dumps({"reserved": is_reserved})


def main():
    with shmbus.Server(STOCK) as server:
        server.run(reserve)  # after SIGTERM, answers the running request and returns


if __name__ == "__main__":
    main()
