/* SPDX-License-Identifier: Apache-2.0
 * Validates the names of topics; see topic_name.h.
 */
#include "text/topic_name.h"

#include "base/err.h"
#include "text/topic_pattern.h"

#include <string.h>

int
topic_check_name(const char *name)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    size_t n = name ? strlen(name) : 0;

    if (n == 0)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "the topic name is empty: use 1 to %d letters, digits, '.', '_' or '-'",
            TOPIC_NAME_BYTES_MAX);
    if (n > TOPIC_NAME_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic name \"%.40s…\" is %zu bytes long; at most %d are allowed", name, n,
            TOPIC_NAME_BYTES_MAX);

    if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "a topic cannot be named \"%s\": choose another name", name);
    if (name[strspn(name, allowed)] != '\0')
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic name \"%.100s\" contains an invalid character; use only letters, digits, '.', "
            "'_' and '-'",
            name);
    return 0;
}

int
topic_check_name_or_pattern(const char *text)
{
    if (text && topic_is_pattern(text))
        return 0;

    int rc = topic_check_name(text);
    if (text && strpbrk(text, "*?#+>%|[({\\$"))
        err_hint(rc, "to match several topics, a consumer (but not a worker) takes a regular "
                     "expression that begins with ^, such as ^orders\\..*");
    return rc;
}
