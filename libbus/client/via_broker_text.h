/* SPDX-License-Identifier: Apache-2.0
 * Explains why a writer sends via the broker, for its own log and for `client list`.
 */
#ifndef CLIENT_VIA_BROKER_TEXT_H
#define CLIENT_VIA_BROKER_TEXT_H

/**
 * Returns a static text that gives an enum via_broker_reason, and what would change it.
 * `reason` may be any number, since it comes from busd. Thread: any.
 */
const char *via_broker_text(int reason);

#endif
