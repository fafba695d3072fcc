/* SPDX-License-Identifier: Apache-2.0
 * Parses the entries of a role; see role.h.
 */
#include "busctl/apply/role.h"

#include "base/err.h"
#include "base/math.h"
#include "busctl/apply/parser.h"

#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SEPARATORS ", \t"

/** Stores the name of a user or group, which follows `prefix`. Returns false if it is invalid. */
static bool
parse_name(const char *prefix, const char *text, struct role_entry *entry)
{
    if (strncmp(text, prefix, strlen(prefix)) != 0)
        return false;

    const char *name = text + strlen(prefix);
    size_t length = strlen(name);
    char listed[ACCESS_NAME_BYTES];

    bool is_quoted = length > 2 && name[0] == '"' && name[length - 1] == '"';
    if (entry->kind == ENTRY_USER && is_quoted && length - 2 < sizeof entry->name) {
        snprintf(entry->name, sizeof entry->name, "%.*s", (int)length - 2, name + 1);
        access_name_escape(entry->name, listed);
    } else if (length > 0 && length < sizeof listed && !strpbrk(name, ":/\"")) {
        memcpy(entry->name, name, length + 1);
        memcpy(listed, name, length + 1);
    } else {
        return false;
    }

    snprintf(entry->listed, sizeof entry->listed, "%s%s", prefix, listed);
    return true;
}

int
role_next(const char **role, struct role_entry *entry)
{
    const char *start = *role + strspn(*role, SEPARATORS);
    size_t length = span_unquoted(start, SEPARATORS);
    *role = start + length;
    if (length == 0)
        return 0;

    /* A text that is truncated here is still too long to be valid. */
    char text[2 * ROLE_NAME_BYTES];
    snprintf(text, sizeof text, "%.*s", (int)min_i64((int64_t)length, sizeof text), start);

    if (strcmp(text, "*") == 0 || strcmp(text, "self") == 0) {
        *entry = (struct role_entry){.kind = *text == '*' ? ENTRY_ALL : ENTRY_SELF};
        memcpy(entry->listed, text, length);
        return 1;
    }

    *entry = (struct role_entry){.kind = *text == 'g' ? ENTRY_GROUP : ENTRY_USER};
    if (parse_name(entry->kind == ENTRY_GROUP ? "group:" : "user:", text, entry))
        return 1;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "expected user:NAME, user:\"SUBJECT\", group:NAME or *, not '%.80s'", text);
}

bool
list_has_item(const char *list, const char *item)
{
    while (*list) {
        size_t length = strcspn(list, SEPARATORS);
        if (length == strlen(item) && memcmp(list, item, length) == 0)
            return true;
        list += length + strspn(list + length, SEPARATORS);
    }
    return false;
}

bool
role_entry_is_numeric(const struct role_entry *entry)
{
    return entry->name[strspn(entry->name, "0123456789")] == '\0';
}

const char *
role_entry_user_name(const struct role_entry *entry)
{
    const struct passwd *user =
        role_entry_is_numeric(entry) ? getpwuid((uid_t)strtoul(entry->name, NULL, 10)) : NULL;
    return user ? user->pw_name : entry->name;
}
