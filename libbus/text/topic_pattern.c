/* SPDX-License-Identifier: Apache-2.0
 * Compiles topic patterns.
 */
#include "text/topic_pattern.h"

#include "base/err.h"

#include <string.h>

int
topic_pattern_compile(regex_t *pattern, const char *text)
{
    /* Kafka's clients know \d. The C library would silently take it for the letter. */
    if (strstr(text, "\\d") || strstr(text, "\\D"))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "invalid topic pattern %s: POSIX regular expressions have no \\d or \\D: use [0-9] or "
            "[^0-9]",
            text);
    int code = regcomp(pattern, text, REG_EXTENDED | REG_NOSUB);
    if (code == 0)
        return 0;
    if (code == REG_ESPACE)
        return err_no_memory();
    char why[100];
    regerror(code, pattern, why, sizeof why);
    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "invalid topic pattern %s: %s: use a POSIX extended regular expression", text, why);
}
