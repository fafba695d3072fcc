/* SPDX-License-Identifier: Apache-2.0
 * Boot stamps. A coordinator stores one with each client that runs on the host of a broker, so that
 * it need not wait for the client after that host has rebooted. A stamp is `node:i32 boots:i32` and
 * eight bytes of the boot id, or zero for any other client. Thread: event loop.
 */
#ifndef METADATA_BOOT_H
#define METADATA_BOOT_H

#include "protocol/wire.h"

struct metadata_image;

/** Returns the stamp of this host's current boot, or zero if the boot id is unknown. */
struct uuid boot_stamp(const struct metadata_image *image);

/** Returns true if the stamp is not zero. */
bool boot_is_known(const struct uuid *stamp);

/** Returns the id of the broker that has made a stamp, which must not be zero. */
int32_t boot_node(const struct uuid *stamp);

/** Returns true only if the host of the stamp has certainly booted again. */
bool boot_has_ended(const struct metadata_image *image, const struct uuid *stamp);

#endif
