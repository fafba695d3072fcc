/* SPDX-License-Identifier: Apache-2.0
 * Reads passwords without echo and salts them, so that busd never sees the plain text. password.c
 * is the only file in busctl that uses libcrypto, which on_demand.c loads.
 */
#ifndef BUSCTL_SECURITY_PASSWORD_H
#define BUSCTL_SECURITY_PASSWORD_H

#include "busctl/cli/context.h"

enum { PASSWORD_BYTES_MAX = 1024, PASSWORD_SALT_BYTES = 32, PASSWORD_HASH_BYTES_MAX = 64 };

struct password {
    char text[PASSWORD_BYTES_MAX + 8]; /* with room for a byte-order mark and the line ending */
    size_t bytes;
};

/**
 * Reads a password from the first line of `file` ("-": standard input). If `file` is NULL, prompts
 * twice on the terminal without echo, or reads standard input if that is not a terminal. Reports
 * errors and returns an exit code.
 */
int password_read(const struct ctl *ctl, const char *file, struct password *password);

/** A salted password, as sent to busd. */
struct password_salted {
    struct bus_password credential; /* points into this struct */
    uint8_t salt[PASSWORD_SALT_BYTES];
    uint8_t salted[PASSWORD_HASH_BYTES_MAX];
};

/**
 * Hashes the password with a new random salt, which takes several milliseconds. Reports errors and
 * returns an exit code.
 */
int password_salt(const struct ctl *ctl, const struct password *password,
    enum bus_mechanism mechanism, int32_t iterations, struct password_salted *salted);

/** Overwrites the password in memory. */
void password_wipe(struct password *password);

#endif
