#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Starts the forwarder of the bundle. Its Cyrus SASL would load the plug-ins of this system, which
# were built for other libraries. librdkafka needs them only for Kerberos.
self=$0
[ ! -L "$self" ] || self=$(readlink -f "$self")
private=${self%/*}/../lib/shmbus
SASL_PATH=$private/sasl2 exec "$private/bin/shmbus-forward" "$@"
