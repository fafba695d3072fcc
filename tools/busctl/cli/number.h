/* SPDX-License-Identifier: Apache-2.0
 * Parsing of numbers on the command line.
 */
#ifndef BUSCTL_CLI_NUMBER_H
#define BUSCTL_CLI_NUMBER_H

#include <stdint.h>

/**
 * Parses an integer between `min` and `max`, with an optional suffix k, m or g (1024, 1024², 1024³;
 * either case). Returns 0, or -BUS_ERR_INVALID_FORMAT and leaves *number unchanged.
 */
int number_parse(const char *text, int64_t min, int64_t max, int64_t *number);

/**
 * Parses a decimal such as "10", "0.5" or ".5" between `min` and `max`. Returns 0, or
 * -BUS_ERR_INVALID_FORMAT and leaves *number unchanged.
 */
int decimal_parse(const char *text, double min, double max, double *number);

#endif
