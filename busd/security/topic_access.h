/* SPDX-License-Identifier: Apache-2.0
 * Who may do what with a topic: a rule over the access.* settings and the peer's credentials.
 */
#ifndef SECURITY_TOPIC_ACCESS_H
#define SECURITY_TOPIC_ACCESS_H

#include "config/settings.h"

/** What a peer may do; each includes the ones before, but MEDIATED may lack READ. */
struct topic_access {
    bool read;       /* map for reading, fetch */
    bool via_broker; /* append through busd */
    bool direct;     /* map for writing */
};

/** Who asks. */
struct access_client {
    uint32_t uid;
    const uint32_t *gids; /* borrowed; the peer's group first */
    size_t gid_count;
    const char *name; /* that it has proved to have otherwise than by its uid; NULL: none */
    bool is_self;     /* busd's own uid, root, or one of super.users */
};

/** Where the ids of names come from; busd asks the system, tests a table. */
struct user_resolver {
    bool (*uid_of)(void *context, const char *name, uint32_t *uid); /* false: nobody */
    bool (*gid_of)(void *context, const char *name, uint32_t *gid);
    /* The other way round, into `bytes` bytes; NULL: nobody has a name. */
    bool (*name_of)(void *context, uint32_t uid, char *name, size_t bytes);
    /* The groups of a user, his own first; how many. NULL: nobody is in a group. */
    int (*groups_of)(void *context, uint32_t uid, uint32_t *gids, int capacity);
    void *context;
};

/** What the peer may do with the topic that has these settings. Pure but for `names`. */
struct topic_access topic_access_get(const struct settings *topic,
    const struct access_client *client, const struct user_resolver *resolver);

#endif
