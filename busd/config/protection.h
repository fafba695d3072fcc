/* SPDX-License-Identifier: Apache-2.0
 * The settings that protect records or rights, and the rules that keep them in effect.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef CONFIG_PROTECTION_H
#define CONFIG_PROTECTION_H

#include "config/settings.h"

/**
 * Returns the text (static) that replaces a stored value which cannot be used: one that grants no
 * right and deletes no record. Returns NULL if the inherited value is safe.
 */
const char *setting_safe_value(const struct setting_table *table, unsigned id);

/**
 * Checks that the layer's own value, if any, is not set aside, names no user that no client can be,
 * and is no unusably small limit. A new value must pass. A stored or committed one is only reported
 * by the health checks, since an older busd may have accepted it. Returns 0 or INVALID_CONFIG.
 */
int settings_check_value(const struct settings *settings, unsigned id);

/** Returns true for the name of a topic or broker setting that grants or limits rights. */
bool setting_controls_rights(const char *name);

/** Returns true for a topic setting that Kafka does not have. */
bool topic_setting_is_own(unsigned id);

/** Returns true if AlterConfigs keeps the layer's value when the request does not name it. */
bool settings_survives_replacement(const struct settings *settings, unsigned id);

/**
 * Advances `*list`, a value of super.users, past its next principal. Returns that principal and
 * sets `*bytes` to its length, or returns NULL at the end of the list.
 */
const char *principal_list_next(const char **list, size_t *bytes);

#endif
