/* SPDX-License-Identifier: Apache-2.0
 * Compares two values of any scalar type, and formats them for the message of a failed test.
 */
#ifndef TESTS_COMPARE_H
#define TESTS_COMPARE_H

#include <stdio.h>

/** The text of one value. It is returned by value, so that a message can contain several. */
struct value_text {
    char text[32];
};

/** Formats a signed integer. */
static inline struct value_text
value_text_signed(long long value)
{
    struct value_text result;
    snprintf(result.text, sizeof result.text, "%lld", value);
    return result;
}

/** Formats an unsigned integer. */
static inline struct value_text
value_text_unsigned(unsigned long long value)
{
    struct value_text result;
    snprintf(result.text, sizeof result.text, "%llu", value);
    return result;
}

/** Formats a floating-point number. */
static inline struct value_text
value_text_double(double value)
{
    struct value_text result;
    snprintf(result.text, sizeof result.text, "%.17g", value);
    return result;
}

/** Formats a pointer. */
static inline struct value_text
value_text_pointer(const volatile void *value)
{
    struct value_text result;
    snprintf(result.text, sizeof result.text, "%p", (const void *)value);
    return result;
}

/** Converts `value` to the type in which == would compare it with `other`, which is not evaluated.
 */
#define AS_COMPARED(value, other) ((__typeof__(1 ? (value) : (other)))(value))

/** Formats a result of AS_COMPARED(). The text is valid until the end of the expression. */
/* clang-format off */
#define VALUE_TEXT(value)                                                                          \
    _Generic((value),                                                                              \
        int: value_text_signed,                                                                    \
        long: value_text_signed,                                                                   \
        long long: value_text_signed,                                                              \
        unsigned: value_text_unsigned,                                                             \
        unsigned long: value_text_unsigned,                                                        \
        unsigned long long: value_text_unsigned,                                                   \
        float: value_text_double,                                                                  \
        double: value_text_double,                                                                 \
        default: value_text_pointer)(value).text
/* clang-format on */

#endif
