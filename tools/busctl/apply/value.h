/* SPDX-License-Identifier: Apache-2.0
 * The values of topic and group settings, in a canonical form. Two values mean the same if their
 * canonical forms are equal: "1w" becomes "604800000", and a list is sorted.
 */
#ifndef BUSCTL_APPLY_VALUE_H
#define BUSCTL_APPLY_VALUE_H

#include "busctl/config/settings.h"

enum { VALUE_BYTES = 4096 }; /* including the NUL; the limit of busd */

/** Describes the topic setting or the share.* setting `name`. Returns false if there is none. */
bool value_find_setting(const char *name, struct setting *setting);

/**
 * Validates the untrusted `text` as a value of `setting`, and stores its canonical form in `value`.
 * Returns 0 or INVALID_CONFIG. The message does not name the setting.
 */
int value_normalize(const struct setting *setting, const char *text, char value[VALUE_BYTES]);

#endif
