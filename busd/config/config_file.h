/* SPDX-License-Identifier: Apache-2.0
 * Static configuration of busd: the configuration file, the environment and the command line.
 */
#ifndef CONFIG_CONFIG_FILE_H
#define CONFIG_CONFIG_FILE_H

#include "config/settings.h"

#include <stdio.h>

enum { CONFIG_SETS_MAX = 256, CONFIG_PATH_BYTES_MAX = 256 };

/** The default directories of root and of the system service. */
#define CONFIG_SYSTEM_DATA_DIR "/var/lib/shmbus"
#define CONFIG_SYSTEM_SOCKET_DIR "/run/shmbus"

/** The parsed command line. It is kept because SIGHUP applies it again after rereading the file. */
struct config_flags {
    const char *file;   /* --config, or NULL for the default paths; all strings are borrowed */
    const char *data;   /* --data, or NULL */
    const char *socket; /* --socket, or NULL */
    const char *join;   /* --join, or NULL */
    const char *sets[CONFIG_SETS_MAX]; /* "name=value", in command-line order */
    int set_count;
    bool system; /* --system */
};

struct config {
    struct config_flags flags;
    struct settings settings;          /* values from the file, variables and flags */
    char file[CONFIG_PATH_BYTES_MAX];  /* the file that was read, or "" */
    char token[CONFIG_PATH_BYTES_MAX]; /* --join, the token that --system has found, or "" */
};

/** The action that the command line selects. */
enum config_command {
    CONFIG_RUN = 0,
    CONFIG_CHECK,   /* --check-config */
    CONFIG_VERSION, /* --version */
    CONFIG_HELP,    /* --help */
    CONFIG_USAGE,   /* usage error, already printed on stderr */
};

/**
 * Parses the command line into `flags`, which borrows the strings of `argv`. Prints usage errors on
 * stderr. Thread: main.
 */
enum config_command config_parse_flags(int argc, char **argv, struct config_flags *flags);

/**
 * Applies the configuration file, BUS_SOCKET, the variables BUSD_* and the flags; each overrides
 * the former. Returns 0, INVALID_CONFIG (the message names the line, variable or flag), or an I/O
 * error. On success the caller must call config_fini().
 */
int config_load(const struct config_flags *flags, struct config *config);

/** Frees the settings of `config`. */
void config_fini(struct config *config);

/**
 * Reads "name = value" lines from `stream` into an empty layer of broker settings. `path` is used
 * only in error messages. Returns 0 or a negative error. Borrows all arguments.
 */
int config_read(FILE *stream, const char *path, struct settings *settings);

/**
 * Gives `config` the dynamic settings of `loaded`, which the caller has validated. A changed
 * setting that requires a restart is logged and keeps its value. Returns 0 or NO_MEMORY.
 */
int config_apply(struct config *config, const struct config *loaded);

/**
 * Stores the effective data directory, or its default, in `path`. Returns 0, or INVALID_CONFIG if
 * there is no default or the path is too long.
 */
int config_data_dir(const struct settings *settings, char path[CONFIG_PATH_BYTES_MAX]);

/** Stores the effective socket path, or its default, in `path`. Returns 0 or INVALID_CONFIG. */
int config_socket_path(const struct settings *settings, char path[CONFIG_PATH_BYTES_MAX]);

#endif
