/* SPDX-License-Identifier: Apache-2.0
 * The assertions of the programs that system tests run. A failure ends the program with status 1,
 * and prints the place and the last error of libbus.
 */
#ifndef TESTS_CLIENT_CHECK_H
#define TESTS_CLIENT_CHECK_H

#include "lib/compare.h"

#include <bus/bus.h>
#include <err.h>

#define CHECK(condition)                                                                           \
    ((condition) ? (void)0                                                                         \
                 : errx(1, "%s:%d: %s is false; the last error of libbus: %s", __FILE__, __LINE__, \
                       #condition, bus_error()))

/** Like CHECK(actual == expected), and also prints both values. */
#define CHECK_EQUAL(actual, expected)                                                              \
    do {                                                                                           \
        __auto_type actual_value = AS_COMPARED(actual, expected);                                  \
        __auto_type expected_value = AS_COMPARED(expected, actual);                                \
        if (actual_value != expected_value)                                                        \
            errx(1, "%s:%d: %s is %s, but expected %s; the last error of libbus: %s", __FILE__,    \
                __LINE__, #actual, VALUE_TEXT(actual_value), VALUE_TEXT(expected_value),           \
                bus_error());                                                                      \
    } while (0)

#endif
