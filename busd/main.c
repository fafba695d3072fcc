/* SPDX-License-Identifier: Apache-2.0
 * busd, the shmbus daemon. Exit status: 0 success, 1 failure, 2 usage error, 78 configuration error
 * (EX_CONFIG).
 */
#include "config.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "config/config_file.h"
#include "config_check.h"
#include "daemon.h"
#include "process/fd.h"
#include "runtime/crash.h"
#include "runtime/host_memory.h"

#include <errno.h>
#include <grp.h>
#include <malloc.h>
#include <openssl/crypto.h>
#include <pwd.h>
#include <stdlib.h>
#include <sysexits.h>
#include <unistd.h>

enum {
    EXIT_OK = 0,
    EXIT_FAILED = 1,
    EXIT_USAGE = 2,
};

static const char help[] =
    "Usage: busd [OPTION]...\n"
    "The daemon of shmbus, an event log with a shared-memory data path. It runs in\n"
    "the foreground, logs to stderr, and needs no arguments.\n"
    "\n"
    "  --data DIR          data directory\n"
    "  --socket PATH       Unix socket for local clients (default: $BUS_SOCKET)\n"
    "  --config FILE       configuration file (default: ~/.config/shmbus/busd.conf\n"
    "                      or /etc/shmbus/busd.conf, if it exists)\n"
    "  --set NAME=VALUE    override a setting of the file; may be repeated\n"
    "  --join FILE         join a cluster with the token in FILE (-: standard input),\n"
    "                      from \"" BUSCTL " cluster invite\"; needs cluster.listener\n"
    "  --system            run as the system service: admit only members of the\n"
    "                      shmbus groups, open no Kafka listener by default, and\n"
    "                      join with /etc/shmbus/token if that exists\n"
    "  --check-config      validate the configuration and exit\n"
    "  --version           print the version and exit\n"
    "  -h, --help          print this help and exit\n"
    "\n"
    "A variable such as BUSD_LOG_LEVEL sets the setting log.level. Variables\n"
    "override the file, and options override both.\n"
    "SIGTERM shuts busd down cleanly; SIGHUP reloads the configuration.\n"
    "Exit status: 0 success, 1 failure, 2 usage error, 78 configuration error.\n"
    "\n"
    "Examples:\n"
    "  busd\n"
    "  busd --data /srv/bus --socket /run/bus.sock --set log.retention.ms=30d\n"
    "  " BUSCTL " config explain   describe all settings\n";

/**
 * Reports err_text(), and returns the exit status. The failure of a daemon is a line of its log;
 * that of --check-config is a message to the user.
 */
static int
report_failure(enum config_command command, int rc)
{
    if (command == CONFIG_CHECK) {
        fprintf(stderr, "busd: %s\n", err_text());
    } else {
        trace_open(TRACE_ERROR);
        trace(TRACE_ERROR, "%s", err_text());
    }
    return rc == -BUS_ERR_INVALID_CONFIG ? EX_CONFIG : EXIT_FAILED;
}

/**
 * Root can read a key or enter a directory that the service cannot, so its check of the service's
 * configuration continues as the user of shmbus.service, if that exists.
 */
static int
become_service_user(void)
{
    static const char name[] = "shmbus";
    const struct passwd *user = geteuid() == 0 ? getpwnam(name) : NULL;
    if (!user)
        return 0;

    uid_t uid = user->pw_uid;
    gid_t gid = user->pw_gid;
    if (initgroups(name, gid) < 0 || setgid(gid) < 0 || setuid(uid) < 0)
        return err_sys(errno, "cannot check the configuration as user %s", name);

    /* These would select a personal configuration file. */
    unsetenv("HOME");
    unsetenv("XDG_CONFIG_HOME");
    printf("user: %s\n", name);
    return 0;
}

static int
check_config(const struct config *config)
{
    char data[CONFIG_PATH_BYTES_MAX], socket[CONFIG_PATH_BYTES_MAX];
    int rc = config_data_dir(&config->settings, data);
    if (rc == 0)
        rc = config_socket_path(&config->settings, socket);
    if (rc < 0)
        return report_failure(CONFIG_CHECK, rc);

    printf("configuration: %s\ndata: %s\nsocket: %s\n", config->file[0] ? config->file : "no file",
        data, socket);
    fflush(stdout);

    rc = config_check(config, config->flags.system ? DIRECTORIES_CHECK_SERVICE : DIRECTORIES_CHECK);
    if (rc == 0)
        rc = directories_check_partitions(data);
    if (rc < 0)
        return report_failure(CONFIG_CHECK, rc);

    puts("all settings are valid");
    return EXIT_OK;
}

static int
run(enum config_command command, const struct config_flags *flags, int64_t start_ns)
{
    static struct config config;
    settings_fit_defaults(host_memory_bytes());

    int rc = command == CONFIG_CHECK && flags->system ? become_service_user() : 0;
    if (rc == 0)
        rc = config_load(flags, &config);
    if (rc < 0) {
        report_failure(command, rc);
        return EX_CONFIG;
    }

    int code;
    if (command == CONFIG_CHECK)
        code = check_config(&config);
    else if ((rc = daemon_run(&config, start_ns)) < 0)
        code = report_failure(command, rc);
    else
        code = EXIT_OK;

    config_fini(&config);
    return code;
}

int
main(int argc, char **argv)
{
    fd_reserve_standard();
    int64_t start_ns = clock_mono_ns();
    crash_install_handlers();

    /* busd has few threads and they allocate little, so extra arenas cost more than contention. */
    mallopt(M_ARENA_MAX, 2);

    /* nng's threads have state in OpenSSL and outlast main(), so OpenSSL must not clean up at
     * exit. */
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);

    struct config_flags flags;
    enum config_command command = config_parse_flags(argc, argv, &flags);
    switch (command) {
    case CONFIG_USAGE:
        fprintf(stderr, "Try 'busd --help'.\n");
        return EXIT_USAGE;
    case CONFIG_HELP:
        fputs(help, stdout);
        return EXIT_OK;
    case CONFIG_VERSION:
        printf("busd (shmbus) %s\n", PACKAGE_VERSION);
        return EXIT_OK;
    default:
        return run(command, &flags, start_ns);
    }
}
