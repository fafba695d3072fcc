/* SPDX-License-Identifier: Apache-2.0
 * The entries of a role, such as: user:anna, group:staff, user:"CN=kiosk,O=Example Shop"
 */
#ifndef BUSCTL_APPLY_ROLE_H
#define BUSCTL_APPLY_ROLE_H

#include "text/access_name.h"

#include <stdbool.h>

enum { ROLE_NAME_BYTES = 259 }; /* the longest subject that busd accepts, and the NUL */

enum role_entry_kind { ENTRY_USER, ENTRY_GROUP, ENTRY_ALL, ENTRY_SELF };

struct role_entry {
    enum role_entry_kind kind;
    char name[ROLE_NAME_BYTES];                       /* of a user or group, without quotes */
    char listed[sizeof "group:" + ACCESS_NAME_BYTES]; /* the entry as an access list has it */
};

/**
 * Parses the next entry of an untrusted role, and advances *role past it even if it is invalid.
 * Returns 1, 0 at the end, or INVALID_CONFIG.
 */
int role_next(const char **role, struct role_entry *entry);

/** Returns true if a list with commas, such as a canonical access list, has exactly `item`. */
bool list_has_item(const char *list, const char *item);

/** Returns true if the name of an entry is a uid or a gid. */
bool role_entry_is_numeric(const struct role_entry *entry);

/** Returns the name of a user, also if the entry has its uid. The next call may overwrite it. */
const char *role_entry_user_name(const struct role_entry *entry);

#endif
