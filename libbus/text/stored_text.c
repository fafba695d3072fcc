/* SPDX-License-Identifier: Apache-2.0
 * Reading the version and the fields of a line; see stored_text.h.
 */
#include "text/stored_text.h"

#include "base/err.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { DIGITS_MAX = 18 };

static int64_t
parse_number(const char *value, int64_t fallback)
{
    const char *digits = *value == '-' ? value + 1 : value;
    size_t count = strspn(digits, "0123456789");

    if (count == 0 || count > DIGITS_MAX || count != strcspn(digits, " \n"))
        return fallback;
    return strtoll(value, NULL, 10);
}

int64_t
stored_text_get(const char *text, const char *name, int64_t fallback)
{
    size_t length = strlen(name);

    for (const char *field = text;; field++) {
        if (strncmp(field, name, length) == 0 && field[length] == '=')
            return parse_number(field + length + 1, fallback);

        field += strcspn(field, " \n");
        if (*field != ' ')
            return fallback;
    }
}

int
stored_text_check(const char *text, const char *what, int supported)
{
    int64_t version = stored_text_get(text, "version", -1);

    if (version < 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "%s has no format version", what);
    if (version > supported)
        return err_set(BUS_ERR_DATA_VERSION,
            "%s has format version %" PRId64
            ", but this program supports only up to %d; start the newer version that wrote it",
            what, version, supported);
    return 0;
}
