/* SPDX-License-Identifier: Apache-2.0
 * A definition is a validated section: a topic, table, queue or service with its settings and the
 * access lists that follow from its roles, or a group or lock with its users. Nothing here needs
 * busd. See shmbus-definitions(5).
 */
#ifndef BUSCTL_APPLY_DEFINITION_H
#define BUSCTL_APPLY_DEFINITION_H

#include "busctl/apply/parser.h"
#include "busctl/apply/value.h"

#include <bus/admin.h>

/* The keys that are neither roles nor settings of busd, besides BUS_SETTING_MEMORY. */
#define KEY_PARTITIONS "partitions"
#define KEY_REPLICAS "replicas"
#define KEY_REPLIES "replies"
#define KEY_TOPIC "topic"
#define KEY_TTL "ttl"

enum definition_kind { KIND_TOPIC, KIND_TABLE, KIND_QUEUE, KIND_SERVICE, KIND_GROUP, KIND_LOCK };

/** The sets of users from which the access lists of a definition's topics are chosen. */
enum user_set {
    USERS_SENDING,   /* writers or callers */
    USERS_RECEIVING, /* readers, workers, servers, members or holders */
    USERS_DIRECT,
    USERS_BOTH,    /* the union of the first two */
    USERS_REPLIES, /* the readers of a reply topic */
    USER_SETS,
};

enum { ACCESS_LISTS = 3 }; /* access.direct, access.write and access.read */

/** An entry other than a role. */
struct definition_key {
    const struct section_entry *entry; /* borrowed */
    char *value;                       /* owned; see value.h; a ttl is in ms, and 0 for none */
};

/** An entry that is left out of its definition, or the invalid part of a role. */
struct definition_mistake {
    unsigned line;
    char *text; /* owned */
};

struct definition {
    const struct section *section; /* borrowed */
    enum definition_kind kind;
    char *users[USER_SETS];      /* owned, canonical access lists; all NULL without any role */
    struct definition_key *keys; /* owned */
    size_t key_count;

    const char *foreign_topic; /* borrowed; of a queue whose topic has another name, or else NULL */
    /* Borrowed. The text of the role USERS_RECEIVING, which reserves a group, a lock, or the group
     * of such a queue. For those it is never NULL, but empty if the role is omitted or misspelled.
     */
    const char *members;
    bool omits_members; /* no line of such a section lists a user */

    const struct section_entry *replies; /* borrowed; the valid key of a service, or NULL */

    struct definition_mistake *mistakes; /* owned */
    size_t mistake_count;
};

/**
 * Validates an untrusted section. Returns 0 if its rights can be applied, even with `mistakes`.
 * Otherwise returns an error, whose line is stored in *line. Call definition_fini() in either case.
 */
int definition_init(struct definition *definition, const struct section *section, unsigned *line);

/** Frees what the definition owns. */
void definition_fini(struct definition *definition);

/** Returns the topic that a section of a queue names, if that has another name, or else NULL. */
const char *section_foreign_topic(const struct section *section);

/** Returns true if the section defines a topic of its own name. */
bool section_has_topic(const struct section *section);

/** Returns true if two sections would manage the same topic, or the users of the same group. */
bool sections_conflict(const struct section *a, const struct section *b);

/** Returns true if `key` is a role of the definition's kind. */
bool definition_is_role(const struct definition *definition, const char *key);

/** Returns the name of the role USERS_RECEIVING, such as "workers". */
const char *definition_members_key(const struct definition *definition);

/** Returns true for a key that is a setting of a queue's group, not of its topic. */
bool definition_is_group_key(const char *name);

/** Returns true for a service with `replies = shared`. */
bool definition_shares_replies(const struct definition *definition);

/** Returns the key `name`, or NULL if the section lacks it. */
const struct definition_key *definition_find(const struct definition *definition, const char *name);

/** Returns the value of a numeric key, or 0 if the section lacks it. */
int64_t definition_number(const struct definition *definition, const char *name);

/**
 * Stores the access lists of the definition's topic, or of its reply topic. The values are borrowed
 * from the definition. Returns ACCESS_LISTS, or 0 if the section has no role.
 */
size_t definition_get_access(
    const struct definition *definition, bool of_replies, struct bus_setting lists[ACCESS_LISTS]);

/** Appends DEFINED_LIST_MARK to `count` access lists, which then borrow their values from `texts`.
 */
void definition_mark_lists(
    struct bus_setting *lists, size_t count, char texts[ACCESS_LISTS][VALUE_BYTES]);

#endif
