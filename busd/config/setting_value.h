/* SPDX-License-Identifier: Apache-2.0
 * The value of one setting: parsing and formatting. Internal to config/.
 */
#ifndef CONFIG_SETTING_VALUE_H
#define CONFIG_SETTING_VALUE_H

#include "config/settings.h"

struct setting_value {
    union {
        int64_t number; /* BOOL, INT, LONG; for ENUM the index of the choice */
        double real;    /* DOUBLE */
        char *string;   /* STRING, LIST; owned */
    };
    char *unusable; /* owned; the stored form of a value that is set aside, or NULL */
    char *spelling; /* owned; the text as written if that is not the canonical one, or NULL */
    bool is_implicit;
    bool set; /* the union is valid; with `unusable`, it holds the safe value */
};

/**
 * Parses `text` and validates it against `def`. The caller frees `*value` with
 * setting_value_fini(). Returns 0, INVALID_CONFIG (the message gives the name, value and valid
 * range) or NO_MEMORY. Pure.
 */
int setting_value_parse(
    const struct setting_def *def, const char *text, struct setting_value *value);

/** Frees a value and marks it unset. */
void setting_value_fini(const struct setting_def *def, struct setting_value *value);

/** Returns the canonical text of a value, in `buffer` or borrowed from the value. Pure. */
const char *setting_value_format(const struct setting_def *def, const struct setting_value *value,
    char buffer[SETTING_FORMAT_BYTES]);

/**
 * Returns true if `text`, which parses to the value `canonical`, has the same meaning in Kafka and
 * is not padded excessively. Pure.
 */
bool setting_spelling_is_portable(
    const struct setting_def *def, const char *text, const char *canonical);

/** Returns true if a LIST in canonical form contains the `n`-byte item `word`. Pure. */
bool setting_list_has(const char *list, const char *word, size_t n);

enum { ACCESS_NAME_BYTES_MAX = 64 }; /* of a user or group name in an access list */

enum access_word {
    ACCESS_WORD_INVALID,
    ACCESS_WORD_ANY,   /* "*" */
    ACCESS_WORD_SELF,  /* "self" */
    ACCESS_WORD_USER,  /* "user:NAME" */
    ACCESS_WORD_GROUP, /* "group:NAME" */
};

/**
 * Returns the kind of an access list word of `n` bytes. For a user or group, copies the name to
 * `name` without validating its characters. Pure.
 */
enum access_word access_word_parse(
    const char *word, size_t n, char name[ACCESS_NAME_BYTES_MAX + 1]);

/** Returns true for a valid item of an access list: self, *, user:NAME or group:NAME. */
bool topic_access_item_is_valid(const char *item, size_t n);

#endif
