# SPDX-License-Identifier: Apache-2.0
"""A broker for Celery; see docs/frameworks.md.

    import shmbus.celery

    app = Celery("shop", broker="shmbus://")

The import registers the scheme. The full form of the URL is shmbus:///PREFIX?SETTING=VALUE&...,
with a prefix for the names of all topics, and the settings of libbus(3).
"""

from celery.worker.consumer import Gossip, Mingle
from kombu.transport import TRANSPORT_ALIASES

from ._transport import Transport

__all__ = ["broker"]

# Applications also name this in broker_transport, or before kombu 5.7 as the scheme of their URL.
broker = Transport

TRANSPORT_ALIASES["shmbus"] = "shmbus.celery:broker"

# A new worker learns the revoked tasks from the others only on the transports in these sets.
Mingle.compatible_transports.add(Transport.driver_type)
Gossip.compatible_transports.add(Transport.driver_type)
