/* SPDX-License-Identifier: Apache-2.0
 * Settings: the broker, topic and group tables, and layers of values on top of them.
 *
 * The columns of broker.def, topic.def and group.def are:
 * - the name, the C name, the type, and the default as text;
 * - the minimum and maximum of a number, of the length of a STRING, or of the item count of a LIST;
 * - the unit: "bytes" (accepts 64k, 1m, 1g), "ms" (10ms, 5s, 2m, 1h, 7d), "octal", "access" (a list
 *   of users and groups), "replica" (a list of PARTITION:NODE), "listener" (see config/endpoint.h),
 *   "topic" or "group" (a list of names), or, for ENUM and LIST, the valid choices separated by
 * '|';
 * - since: the first metadata.version in which the setting may be stored in the metadata.
 *
 * A layer holds the values that were set in one place and inherits all others from its parent:
 *
 *     topic or group -> one broker -> all brokers -> static (file and flags) -> default
 *
 * In a cluster, the static values of shared settings are replicated; see metadata/shared_static.h.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef CONFIG_SETTINGS_H
#define CONFIG_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The values match ConfigType in DescribeConfigs, except that ENUM is reported as STRING. */
enum setting_type {
    SETTING_BOOL = 1,
    SETTING_STRING = 2,
    SETTING_INT = 3,
    SETTING_LONG = 5,
    SETTING_DOUBLE = 6,
    SETTING_LIST = 7,
    SETTING_ENUM = 102,
};

/** Where a value comes from. The values match ConfigSource in DescribeConfigs. */
enum setting_source {
    SETTING_FROM_TOPIC = 1,   /* set on the topic */
    SETTING_FROM_BROKER = 2,  /* set on one broker at run time */
    SETTING_FROM_DYNAMIC = 3, /* set on all brokers at run time */
    SETTING_FROM_STATIC = 4,  /* set by the configuration file or a flag */
    SETTING_FROM_DEFAULT = 5, /* the default in the table */
    SETTING_FROM_GROUP = 8,   /* set on the group */
};

/** When a changed value takes effect. */
enum setting_when {
    SETTING_DYNAMIC,
    SETTING_RESTART,
};

struct setting_def {
    const char *name;
    const char *default_value; /* in canonical form */
    const char *unit;          /* the unit, or the valid choices */
    const char *description;   /* help text for users */
    double min_real, max_real;
    int64_t min, max;
    enum setting_type type;
    enum setting_when when;
    int32_t since; /* the first metadata.version that may store it */
};

struct setting_table {
    const char *owner; /* "topic", "group" or "busd", for error messages */
    const struct setting_def *defs;
    unsigned count;
    unsigned parent_first; /* id of this table's first setting in the parent's table */
};

/** Ids of the topic settings: TOPIC_RETENTION_MS, … */
enum topic_setting {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text) TOPIC_##row,
#include "config/topic.def"
#undef X
    TOPIC_SETTINGS
};

/** Ids of the group settings: GROUP_CONSUMER_SESSION_TIMEOUT_MS, … */
enum group_setting {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text) GROUP_##row,
#include "config/group.def"
#undef X
    GROUP_SETTINGS
};

/** Ids of the broker settings: BROKER_NUM_PARTITIONS, …, BROKER_GROUP_…, then BROKER_TOPIC_… */
enum broker_setting {
#define X(name, row, type, standard, min, max, unit, when, since, text) BROKER_##row,
#include "config/broker.def"
#undef X
#define X(name, row, type, standard, min, max, unit, broker_name, since, text) BROKER_GROUP_##row,
#include "config/group.def"
#undef X
#define X(name, row, type, standard, min, max, unit, broker_name, since, text) BROKER_TOPIC_##row,
#include "config/topic.def"
#undef X
    BROKER_SETTINGS
};

/** Values of ENUM settings: the index of the choice in the unit column. */
enum topic_timestamp_type {
    TOPIC_CREATE_TIME = 0,
    TOPIC_LOG_APPEND_TIME = 1,
};

enum topic_storage_type {
    TOPIC_STORAGE_DISK = 0,
    TOPIC_STORAGE_MEMORY = 1,
};

extern const struct setting_table setting_table_topic;
extern const struct setting_table setting_table_group;
extern const struct setting_table setting_table_broker;

/* The longest values, including the NUL. A list of replicas has the limit of Kafka's strings. */
enum { SETTING_TEXT_BYTES_MAX = 4096, SETTING_REPLICAS_BYTES_MAX = 32768 };

/** One layer of values. */
struct settings {
    const struct setting_table *table; /* static */
    const struct settings *parent;     /* borrowed; NULL inherits the defaults */
    struct setting_value *values;      /* owned, indexed by id; NULL until a value is set */
    enum setting_source source;        /* source of the values in this layer */
    bool ends_shared;       /* shared settings that this layer does not set have their defaults */
    bool has_one_partition; /* of a topic, which may then be a table; see settings_inherits() */
};

/**
 * Returns true for a broker setting that must be equal on all brokers of a cluster, and so is taken
 * from the metadata only: the defaults of topics and groups, access rules, timeouts and others.
 */
bool setting_is_shared(unsigned broker_id);

/**
 * Lowers the defaults of the limits on memory to fractions of `memory_bytes`. Call it before any
 * setting is read.
 */
void settings_fit_defaults(int64_t memory_bytes);

/** Initializes an empty layer without allocating. `parent` is borrowed and must outlive it. */
void settings_init(struct settings *settings, const struct setting_table *table,
    enum setting_source source, const struct settings *parent);

/** Frees the values, leaving the layer empty. */
void settings_fini(struct settings *settings);

/**
 * Copies the values of `from` to `to`, an initialized layer of the same table. Returns 0 or
 * NO_MEMORY.
 */
int settings_copy(struct settings *to, const struct settings *from);

/** Swaps the values of two layers of the same table. Cannot fail. */
void settings_swap(struct settings *a, struct settings *b);

/** Returns the id of a setting, or INVALID_CONFIG with a message that suggests a similar name. */
int settings_find(const struct setting_table *table, const char *name);

/**
 * Parses and validates a value, and passes its stored form to settings_load(), so that a restart
 * cannot change the result. Returns 0, INVALID_CONFIG (the message gives the name, value and valid
 * range) or NO_MEMORY. On failure the old value is kept. A value that a user has just given must
 * also pass settings_check_value().
 */
int settings_set(struct settings *settings, unsigned id, const char *text);

/**
 * Sets a value from its stored form. Text that settings_written() cannot have returned is set
 * aside: the layer keeps it, but uses setting_safe_value(). Returns 0 or NO_MEMORY.
 */
int settings_load(struct settings *settings, unsigned id, const char *stored);

/** Returns true if the layer's own value is set aside; see settings_load(). */
bool settings_is_set_aside(const struct settings *settings, unsigned id);

/** Sets a value by name. Returns an error of settings_find() or settings_set(), or 0. */
int settings_set_named(struct settings *settings, const char *name, const char *text);

/** An operation on a value. The values match those of IncrementalAlterConfigs. */
enum setting_op {
    SETTING_OP_SET = 0,
    SETTING_OP_DELETE = 1, /* revert to the inherited value */
    SETTING_OP_APPEND = 2, /* lists only */
    SETTING_OP_SUBTRACT = 3,
    SETTING_OP_SET_IMPLICIT = 4, /* only in metadata records; see settings_is_implicit() */
};

/**
 * Applies one operation; DELETE ignores `text`. Returns what settings_set() returns, or
 * INVALID_REQUEST for an unknown operation.
 */
int settings_alter(struct settings *settings, unsigned id, enum setting_op op, const char *text);

/**
 * Keeps the text from which the layer's own value was just set, for settings_written(), unless a
 * Kafka client could not parse it, as with "7d". Returns 0 or NO_MEMORY.
 */
int settings_keep_spelling(struct settings *settings, unsigned id, const char *text);

/** Marks the layer's own value, which must exist, as implicit until it is next changed. */
void settings_mark_implicit(struct settings *settings, unsigned id);

/** Returns true if the layer has a value of its own that busd has chosen, rather than a user. */
bool settings_is_implicit(const struct settings *settings, unsigned id);

/** Reverts a setting to the value inherited from the parent. */
void settings_unset(struct settings *settings, unsigned id);

/** Returns true if the setting has a value in this layer itself. */
bool settings_is_set(const struct settings *settings, unsigned id);

/** Returns true if the layer takes a setting that it lacks from its parent, not from the table. */
bool settings_inherits(const struct settings *settings, unsigned id);

/** Returns true if no setting has a value in this layer itself. */
bool settings_is_empty(const struct settings *settings);

/** Returns the source of the effective value. */
enum setting_source settings_source(const struct settings *settings, unsigned id);

/** Returns the effective value of a BOOL, INT or LONG setting, or the index of an ENUM choice. */
int64_t settings_int(const struct settings *settings, unsigned id);

/**
 * Returns a topic's retention.ms. A memory topic with a limit on its size does not inherit that
 * setting: without a value of its own, the result is -1.
 */
int64_t settings_retention_ms(const struct settings *topic);

/** Returns the effective value of a BOOL setting. */
bool settings_bool(const struct settings *settings, unsigned id);

/** Returns the effective value of a DOUBLE setting. */
double settings_real(const struct settings *settings, unsigned id);

/**
 * Returns the effective value of a STRING or LIST (comma-separated) setting. The string is valid
 * until the setting changes.
 */
const char *settings_text(const struct settings *settings, unsigned id);

/** Returns true if the effective value of a LIST setting contains `word`. */
bool settings_list_has(const struct settings *settings, unsigned id, const char *word);

enum { SETTING_FORMAT_BYTES = 48 }; /* large enough for any number */

/**
 * Returns the effective value in the canonical form that settings_set() accepts. The result is in
 * `buffer`, or is borrowed from the layer and valid until the setting changes.
 */
const char *settings_format(
    const struct settings *settings, unsigned id, char buffer[SETTING_FORMAT_BYTES]);

/** Like settings_format(), but returns the user's spelling if that was kept. Do not compare it. */
const char *settings_written(
    const struct settings *settings, unsigned id, char buffer[SETTING_FORMAT_BYTES]);

/**
 * Returns the layer's own value in canonical form, or as stored if it is set aside, or NULL if the
 * layer has none. The result is valid for as long as that of settings_format().
 */
const char *settings_stored(
    const struct settings *settings, unsigned id, char buffer[SETTING_FORMAT_BYTES]);

/** Checks that the settings of a topic are mutually consistent. Returns 0 or INVALID_CONFIG. */
int settings_check_topic(const struct settings *settings);

/** Checks that a broker can work with these settings together. Returns 0 or INVALID_CONFIG. */
int settings_check_broker(const struct settings *settings);

/**
 * Checks the broker or group settings that result if the layer `current` gets the values of `next`.
 * A conflict that exists already does not prevent changes. Returns 0 or INVALID_CONFIG.
 */
int settings_check_change(const struct settings *current, const struct settings *next);

/**
 * Logs the differences between the layer `current` and the values of `next`, which are about to
 * replace its own. `owner` begins each line, as in "topic orders".
 */
void settings_log_changes(
    const char *owner, const struct settings *current, const struct settings *next);

/** Warns about the dynamic settings that hide a static one, or conflict with one, on a broker. */
void settings_log_overrides(const struct settings *broker);

#endif
