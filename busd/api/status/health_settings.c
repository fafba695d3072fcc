/* SPDX-License-Identifier: Apache-2.0
 * The health checks of settings and ACLs that are not in effect.
 */
#include "api/status/health_survey.h"
#include "base/err.h"
#include "base/programs.h"
#include "config/protection.h"
#include "metadata/shared_static.h"

#include <string.h>

/** Adds the unusable values of a layer. `option` and `owner` select it in `busctl config set`. */
static void
check_layer(
    struct subjects *found, const struct settings *layer, const char *option, const char *owner)
{
    for (unsigned id = 0; layer->values && id < layer->table->count; id++)
        if (settings_check_value(layer, id) < 0)
            subjects_add(found, "%s %s (" BUSCTL " config set%s%s %s=VALUE)",
                layer->table->defs[id].name,
                settings_is_set_aside(layer, id) ? "is set aside"
                                                 : "has an item that matches no client",
                option, owner, layer->table->defs[id].name);
}

static void
check_stored_values(struct survey *s)
{
    const struct metadata_image *image = s->image;
    struct subjects found = {0};
    if (!s->report->is_partial)
        check_layer(&found, &image->cluster_settings, "", "");
    for (size_t i = 0; !s->report->is_partial && i < image->node_settings.count; i++) {
        const struct named_settings *node = image->node_settings.items[i];
        check_layer(&found, &node->settings, " --broker ", node->name);
    }

    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        if (viewer_sees_topic(&s->viewer, topic))
            check_layer(&found, &topic->settings, " --topic ", topic->name);
    }

    for (size_t i = 0; i < image->group_settings.count; i++) {
        const struct named_settings *group = image->group_settings.items[i];
        if (viewer_sees_group(&s->viewer, group->name, false))
            check_layer(&found, &group->settings, " --group ", group->name);
    }

    survey_add_subjects(
        s, &found, "stored settings that cannot be used", health_warning(CHECK_CONFIG_UNUSABLE));
}

static void
check_acls(struct survey *s)
{
    struct subjects found = {0};
    for (size_t i = 0; i < s->image->acls.count; i++) {
        const struct acl_binding *binding = &s->image->acls.items[i]->binding;
        char text[SUBJECT_BYTES];
        if (acl_check_effect(binding) == 0)
            continue;
        acl_format(binding, text, sizeof text);
        subjects_add(&found, "%s (%s)", text, err_text());
    }

    survey_add_subjects(
        s, &found, "ACLs that match no request", health_warning(CHECK_CONFIG_UNUSABLE));
}

/** Returns true if `file` alone would give a setting another effect than `layer` does. */
static bool
differs(const struct settings *file, const struct settings *layer, unsigned id)
{
    char buffers[2][SETTING_FORMAT_BYTES];
    /* The default of min.insync.replicas depends on the partition, so setting it to the table's
     * default differs from not setting it. */
    if (id == BROKER_TOPIC_MIN_INSYNC_REPLICAS)
        return !layers_agree(file, layer, id);
    return strcmp(settings_format(file, id, buffers[0]), settings_format(layer, id, buffers[1])) !=
           0;
}

/**
 * Reports the shared settings whose value in a broker's file is not the cluster's static one. Those
 * that a dynamic value overrides are skipped.
 */
static void
check_files(struct survey *s, const struct settings *own)
{
    const struct metadata_image *image = s->image;
    struct subjects found = {0};
    for (size_t i = 0; i < image->node_count; i++) {
        int32_t node = image->nodes[i].id;
        if (!survey_find_node(s, node))
            continue;

        /* Skip the other fenced brokers, since one that is joining has yet to report its file. */
        if (node != image->local_node && image->nodes[i].is_fenced)
            continue;

        struct settings file = node == image->local_node ? *own : image_node_static(image, node);
        for (unsigned id = 0; id < BROKER_SETTINGS; id++) {
            if (!setting_is_shared(id) || settings_is_set(&image->cluster_settings, id) ||
                !differs(&file, &image->shared_static, id))
                continue;
            subjects_add(&found, "%s %s the configuration of broker %d", file.table->defs[id].name,
                settings_is_set(&file, id) ? "does not have the value in"
                                           : "applies, but is not in",
                node);
        }
    }

    survey_add_subjects(
        s, &found, "settings that all brokers share", health_warning(CHECK_CONFIG_DIFFERS));
}

static void
check_overridden_rights(struct survey *s, const struct settings *file)
{
    const struct settings *dynamic = &s->image->cluster_settings;
    struct subjects found = {0};
    for (unsigned id = 0; id < BROKER_SETTINGS; id++)
        if (settings_is_set(file, id) && settings_is_set(dynamic, id) &&
            setting_controls_rights(file->table->defs[id].name) && differs(file, dynamic, id))
            subjects_add(&found, "%s", file->table->defs[id].name);
    survey_add_subjects(s, &found,
        "access rules of this broker's configuration that were overridden at run time",
        health_warning(CHECK_CONFIG_DIFFERS));
}

static void
check_copies(struct survey *s, const struct settings *file)
{
    struct subjects found = {0};
    for (unsigned id = 0; id < BROKER_SETTINGS; id++)
        if (shared_static_is_copy(s->image, id) && differs(file, &s->image->cluster_settings, id))
            subjects_add(&found, "%s", file->table->defs[id].name);
    survey_add_subjects(s, &found,
        "settings from before a restore that override this broker's configuration",
        health_warning(CHECK_CONFIG_DIFFERS));
}

static void
check_reload(struct survey *s)
{
    const struct api_deps *deps = &s->api->deps;
    const char *reason = deps->ops->reload_error ? deps->ops->reload_error(deps->context) : "";
    if (s->report->is_partial || reason[0] == '\0')
        return;

    /* The reason may quote a file that other users cannot read. */
    if (!viewer_may_describe(&s->viewer, ACL_CLUSTER, ACL_CLUSTER_NAME, false))
        reason = "see the log of busd";
    survey_add_problem(
        s, health_warning(CHECK_CONFIG_REJECTED), "the last reload was rejected: %s", reason);
}

void
health_check_settings(struct survey *s)
{
    check_reload(s);
    check_stored_values(s);
    if (viewer_may_describe(&s->viewer, ACL_CLUSTER, ACL_CLUSTER_NAME, false))
        check_acls(s);

    const struct settings *file = s->image->shared_static.parent;
    if (s->report->is_partial || !file)
        return;
    check_overridden_rights(s, file);
    check_copies(s, file);
    if (s->image->shared_static.ends_shared)
        check_files(s, file);
}
