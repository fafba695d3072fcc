/* SPDX-License-Identifier: Apache-2.0 */
#include "security/topic_access.h"

#include "config/setting_value.h"

#include <string.h>

static bool
in_group(const struct access_peer *peer, uint32_t gid)
{
    for (size_t i = 0; i < peer->gid_count; i++)
        if (peer->gids[i] == gid)
            return true;
    return false;
}

static bool
word_admits(
    const char *word, size_t n, const struct access_peer *peer, const struct access_names *names)
{
    char name[ACCESS_NAME_BYTES_MAX + 1];
    uint32_t id;
    enum access_word kind = access_word_parse(word, n, name);
    if (kind == ACCESS_WORD_ANY)
        return true;
    if (kind == ACCESS_WORD_SELF)
        return peer->is_self;
    if (kind == ACCESS_WORD_USER)
        return peer->name ? strcmp(name, peer->name) == 0
                          : names->uid_of(names->context, name, &id) && id == peer->uid;
    if (kind == ACCESS_WORD_GROUP)
        return names->gid_of(names->context, name, &id) && in_group(peer, id);
    return false;
}

static bool
list_admits(const char *list, const struct access_peer *peer, const struct access_names *names)
{
    while (*list) {
        size_t n = strcspn(list, ",");
        if (word_admits(list, n, peer, names))
            return true;
        list += n + (list[n] == ',');
    }
    return false;
}

struct access
access_of(
    const struct settings *topic, const struct access_peer *peer, const struct access_names *names)
{
    bool direct = list_admits(settings_text(topic, TOPIC_ACCESS_DIRECT), peer, names);
    return (struct access){
        .direct = direct,
        .mediated = direct || list_admits(settings_text(topic, TOPIC_ACCESS_WRITE), peer, names),
        .read = direct || list_admits(settings_text(topic, TOPIC_ACCESS_READ), peer, names),
    };
}
