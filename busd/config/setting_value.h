/* SPDX-License-Identifier: Apache-2.0
 * One value of a setting: parsed from text and written as text. Inside core/ only.
 */
#ifndef CONFIG_SETTING_VALUE_H
#define CONFIG_SETTING_VALUE_H

#include "config/settings.h"

struct setting_value {
    union {
        int64_t number; /* BOOL, INT, LONG; ENUM: the position of the word */
        double real;    /* DOUBLE */
        char *string;   /* STRING, LIST; owned */
    };
    bool set;
};

/**
 * Parses and checks `text` for a row. Gives `*value`, to be released by setting_value_fini().
 * 0, INVALID_CONFIG with name, value and range in the text, or NO_MEMORY. Pure.
 */
int setting_value_parse(
    const struct setting_def *def, const char *text, struct setting_value *value);

/** Releases a value; it is unset then. */
void setting_value_fini(const struct setting_def *def, struct setting_value *value);

/** Canonical text: in `space`, or borrowed from the value or the row. Pure. */
const char *setting_value_format(const struct setting_def *def, const struct setting_value *value,
    char buffer[SETTING_FORMAT_BYTES]);

/** Whether a LIST, as canonical text, has the word of `n` bytes. Pure. */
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

/** Whether a word of an access list is one: self, *, user:NAME, group:NAME. */
bool topic_access_item_is_valid(const char *item, size_t n);

#endif
