/* SPDX-License-Identifier: Apache-2.0
 * Reports the state of busd to the service manager, using the sd_notify(3) protocol.
 */
#ifndef BUSD_SD_NOTIFY_H
#define BUSD_SD_NOTIFY_H

/** Sends `state` (such as "READY=1") to $NOTIFY_SOCKET, if that is set. Does not block. */
void systemd_notify(const char *state);

/** Sends RELOADING=1 with the timestamp that Type=notify-reload requires. Does not block. */
void systemd_notify_reloading(void);

#endif
