/* SPDX-License-Identifier: Apache-2.0
 * Writes and parses the text of <data>/format; see format_file.h.
 */
#include "datadir/format_file.h"

#include "base/err.h"
#include "base/hex.h"

#include <errno.h>
#include <stdio.h>
#include <sys/random.h>

int
format_file_generate(char text[FORMAT_FILE_BYTES])
{
    uint8_t instance[FORMAT_INSTANCE_BYTES];
    if (getrandom(instance, sizeof instance, 0) != (ssize_t)sizeof instance)
        return err_sys(errno, "cannot generate an instance id");

    char hex[HEX_BYTES(FORMAT_INSTANCE_BYTES)];
    snprintf(text, FORMAT_FILE_BYTES, "shmbus-data %d\ninstance %s\n", DATA_FORMAT_VERSION,
        hex_format(hex, instance, sizeof instance));
    return 0;
}

struct format_file
format_file_parse(const char *text)
{
    struct format_file file = {0};
    int at = 0;
    if (sscanf(text, "shmbus-data %9d\ninstance %n", &file.version, &at) == 1 && at > 0)
        file.has_instance = hex_parse(file.instance, text + at, sizeof file.instance);
    return file;
}
