/* SPDX-License-Identifier: Apache-2.0
 * Reporting of a failed MUST().
 */
#include "base/check.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

_Noreturn void
check_failed(const char *condition, const char *file, int line)
{
    char text[256];
    snprintf(text, sizeof text, "shmbus: %s:%d: assertion failed: %s\n", file, line, condition);
    ssize_t ignored = write(STDERR_FILENO, text, strlen(text));
    (void)ignored;
    abort();
}
