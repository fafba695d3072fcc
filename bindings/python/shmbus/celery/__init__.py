# SPDX-License-Identifier: Apache-2.0
"""A broker for Celery; see docs/frameworks.md.

    app = Celery("shop", broker="shmbus.celery.broker://")

The full form of the URL is shmbus.celery.broker:///PREFIX?SETTING=VALUE&..., with a prefix for the
names of all topics, and the settings of libbus(3). The URL is the only public interface.
"""

from celery.worker.consumer import Gossip, Mingle

from ._transport import Transport

__all__ = ["broker"]

# kombu imports a scheme that has dots as the attribute of a module, in lower case.
broker = Transport

# A new worker learns the revoked tasks from the others only on the transports in these sets.
Mingle.compatible_transports.add(Transport.driver_type)
Gossip.compatible_transports.add(Transport.driver_type)
