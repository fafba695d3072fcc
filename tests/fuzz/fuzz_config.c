/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for busd's configuration file, and for the reader that it shares with other files.
 */
#include "base/check.h"
#include "base/err.h"
#include "config/config_file.h"
#include "fuzz/target.h"
#include "text/encoding.h"
#include "text/setting_file.h"

#include <string.h>

/** Each accepted value has a canonical text, which must parse back to the same text. */
static void
check_canonical(const struct settings *settings)
{
    struct settings again;
    settings_init(&again, &setting_table_broker, SETTING_FROM_STATIC, NULL);

    for (unsigned i = 0; i < BROKER_SETTINGS; i++) {
        char first[SETTING_FORMAT_BYTES], second[SETTING_FORMAT_BYTES];
        if (!settings_is_set(settings, i))
            continue;
        const char *text = settings_format(settings, i, first);
        MUST(settings_set(&again, i, text) == 0);
        MUST(strcmp(settings_format(&again, i, second), text) == 0);
    }

    settings_fini(&again);
}

/** Reads the lines as the forwarder does. Each must be UTF-8, and have no blanks at its ends. */
static void
check_lines(FILE *stream)
{
    struct setting_file file;
    struct setting_line line;
    int rc = setting_file_read(&file, stream);
    while (rc >= 0 && (rc = setting_file_next(&file, NULL, &line)) > 0) {
        size_t length = strlen(line.text);
        MUST(length > 0 && encoding_check(line.text, length) == 0 && !strpbrk(line.text, "\r\n"));
        MUST(!strchr(" \t#;", line.text[0]) && !strchr(" \t", line.text[length - 1]));

        char *value;
        const char *name = setting_file_split(line.text, "=", &value);
        MUST(!strchr(name, '=') && (value || strlen(name) == length));
    }
    setting_file_fini(&file);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0)
        return 0;

    FILE *stream = fmemopen((void *)(uintptr_t)data, size, "r");
    MUST(stream);
    struct settings settings;
    settings_init(&settings, &setting_table_broker, SETTING_FROM_STATIC, NULL);

    int rc = config_read(stream, "input", &settings);
    MUST(rc == 0 || err_text()[0] != '\0');
    check_canonical(&settings);

    rewind(stream);
    check_lines(stream);

    settings_fini(&settings);
    fclose(stream);
    return 0;
}
