/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for the files of `busctl apply`: their syntax, and the validation of each section.
 */
#include "base/check.h"
#include "base/err.h"
#include "busctl/apply/definition.h"
#include "busctl/apply/value.h"
#include "fuzz/target.h"

#include <string.h>

/** A canonical value must stay as it is, or each run would report a change. */
static void
check_canonical(const char *name, const char *value)
{
    struct setting setting;
    char again[VALUE_BYTES];
    if (!value_find_setting(name, &setting))
        return;

    MUST(value_normalize(&setting, value, again) == 0);
    MUST(strcmp(again, value) == 0);
}

static void
check_section(const struct section *section)
{
    struct definition definition;
    unsigned line;
    int rc = definition_init(&definition, section, &line);
    MUST(line >= section->line);
    MUST(rc == 0 || err_text()[0] != '\0');

    for (size_t i = 0; rc == 0 && i < definition.key_count; i++)
        check_canonical(definition.keys[i].entry->key, definition.keys[i].value);

    struct bus_setting lists[ACCESS_LISTS];
    size_t count = rc == 0 ? definition_get_access(&definition, false, lists) : 0;

    /* A service is never created open. A section with a mistake can only revoke rights. */
    bool may_create = rc == 0 && definition.mistake_count == 0;
    MUST(!may_create || definition.kind != KIND_SERVICE || count == ACCESS_LISTS);
    for (size_t i = 0; i < count; i++) {
        check_canonical(lists[i].name, lists[i].value);
        MUST(strstr(lists[i].value, "self"));
    }

    definition_fini(&definition);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0)
        return 0;

    FILE *stream = fmemopen((void *)(uintptr_t)data, size, "r");
    MUST(stream);
    struct section_list sections;
    unsigned line;
    int rc = section_list_parse(&sections, stream, &line);
    fclose(stream);
    bool is_too_large = size > SETTING_FILE_MIB_MAX << 20;
    MUST(rc == 0 || (sections.count == 0 && (line >= 1 || is_too_large) && line <= size));

    for (size_t i = 0; i < sections.count; i++)
        check_section(&sections.items[i]);
    section_list_fini(&sections);
    return 0;
}
