/* SPDX-License-Identifier: Apache-2.0
 * The conflicts with topics that a dry run has not created; see predict.h.
 */
#include "busctl/apply/predict.h"

#include "base/err.h"
#include "busctl/apply/correct.h"
#include "busctl/apply/files.h"
#include "busctl/apply/run.h"
#include "text/service_topic.h"

#include <stdio.h>
#include <string.h>

/** Returns true if two names differ, but only in '.' and '_'. */
static bool
names_collide(const char *a, const char *b)
{
    size_t i = 0;
    while (a[i] && b[i] && (a[i] == b[i] || (strchr("._", a[i]) && strchr("._", b[i]))))
        i++;
    return !a[i] && !b[i] && strcmp(a, b) != 0;
}

enum { SECTION_TOPICS = 2, NAME_BYTES = 300 };

/** Gets the names of the topics that a section creates. An unused entry is empty. */
static void
get_topics(const struct section *section, char names[SECTION_TOPICS][NAME_BYTES])
{
    snprintf(names[0], NAME_BYTES, "%s", section_has_topic(section) ? section->name : "");

    names[1][0] = '\0';
    if (strcmp(section->kind, "queue") == 0)
        snprintf(names[1], NAME_BYTES, "%s.dead", section->name);
    else if (strcmp(section->kind, "service") == 0)
        snprintf(names[1], NAME_BYTES, "%s" REPLIES_SUFFIX, section->name);
}

static int
check_pair(const struct section *a, const struct section *b)
{
    char of_a[SECTION_TOPICS][NAME_BYTES], of_b[SECTION_TOPICS][NAME_BYTES];
    get_topics(a, of_a);
    get_topics(b, of_b);

    for (int i = 0; i < SECTION_TOPICS; i++)
        for (int k = 0; k < SECTION_TOPICS; k++)
            if (names_collide(of_a[i], of_b[k]))
                return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
                    "the topics %s and %s collide, because their names differ only in '.' and '_': "
                    "choose another name",
                    of_a[i], of_b[k]);
    return 0;
}

int
predict_name_collision(const struct apply_run *run)
{
    int rc = 0;
    for (size_t i = 0; i < run->files->count; i++) {
        const struct section_list *sections = &run->files->items[i].sections;
        for (size_t k = 0; rc == 0 && k < sections->count; k++)
            rc = check_pair(run->definition->section, &sections->items[k]);
    }
    return rc;
}

int
predict_compacted_jobs(const struct apply_run *run, const struct section *section)
{
    /* A user who may create topics need not be allowed to see the broker's default. */
    struct bus_settings *broker = nullptr;
    bool knows_default = bus_broker_settings_fetch(run->ctl->bus, -1, &broker) == 0;
    const char *policy = knows_default ? found_value(broker, "log.cleanup.policy") : "";
    for (size_t i = 0; i < section->entry_count; i++)
        if (!section->entries[i].is_malformed &&
            strcmp(section->entries[i].key, "cleanup.policy") == 0)
            policy = section->entries[i].value;

    int rc = 0;
    if (strcasestr(policy, "compact"))
        rc = err_set(BUS_ERR_INVALID_CONFIG,
            "a queue cannot use topic %s, which would be compacted: set cleanup.policy = delete",
            section->name);
    bus_settings_free(&broker);
    return rc;
}
