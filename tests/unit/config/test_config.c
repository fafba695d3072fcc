/* SPDX-License-Identifier: Apache-2.0
 * Tests of the configuration file, the command line, and reloading.
 */
#include "config/config_file.h"

#include "base/err.h"
#include "storage/cleaner/policy.h"
#include "storage/manager/clock_monitor.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/** Parses `text` as a configuration file. The caller must call settings_fini(). */
static int
read_text(const char *text, struct settings *settings)
{
    settings_init(settings, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    FILE *stream = fmemopen((void *)(uintptr_t)text, strlen(text), "r");
    CU_ASSERT_PTR_NOT_NULL_FATAL(stream);
    int rc = config_read(stream, "busd.conf", settings);
    fclose(stream);
    return rc;
}

static void
test_good_file(void)
{
    struct settings settings;
    CU_ASSERT_EQUAL(read_text("# a comment\n"
                              "num.partitions = 4   ; another\n"
                              "[busd]\n"
                              "log.retention.ms: 7d\n"
                              "topic.access.read = user:anna,\n"
                              "    group:staff\n"
                              "topic.access.read = self\n"
                              "data.dir=\n"
                              "log.segment.bytes=1g",
                        &settings),
        0);

    CU_ASSERT_EQUAL(settings_int(&settings, BROKER_NUM_PARTITIONS), 4);
    CU_ASSERT_EQUAL(settings_int(&settings, BROKER_TOPIC_RETENTION_MS), 604800000);
    CU_ASSERT_EQUAL(settings_int(&settings, BROKER_TOPIC_SEGMENT_BYTES), 1 << 30);
    CU_ASSERT_STRING_EQUAL(
        settings_text(&settings, BROKER_TOPIC_ACCESS_READ), "user:anna,group:staff,self");
    settings_fini(&settings);
}

static void
test_bad_files(void)
{
    static const struct {
        const char *text;
        const char *message;
    } bad[] = {
        {"\nnum.partition = 4\n", "busd.conf:2: busd has no setting \"num.partition\"; did you "
                                  "mean num.partitions?"},
        {"num.partitions = 0\n",
            "busd.conf:1: num.partitions=0: expected a number from 1 to 10000"},
        {"num.partitions = 1\nnum.partitions = 2\n", "busd.conf:2: num.partitions is set twice"},
        {"num.partitions = 1\n  2\n", "busd.conf:2: expected NAME = VALUE"},
        {"listeners =\n  log.levl = info\n", "busd.conf:2: busd has no setting \"log.levl\""},
        {"listeners =\n[busd]\n  [::1]:1\n", "busd.conf:3:"},
        {"data.dir = /ssd  # fast\n", "busd.conf:1: '#' could begin a comment"},
        {"super.users = User:a\n  User:b\t# b\n", "busd.conf:2: '#' could begin a comment"},
        {"super.users = User:a ; User:b\n", "write User:a;User:b for a list"},
        {"super.users = User:a ;User:b\n", "write User:a;User:b for a list"},
        {"super.users =\n User:a\t;User:b ; both\n", "busd.conf:2: the entry after ';' could"},
        {"super.users = User:a\nsuper.users = User:b\n", "busd.conf:2: super.users is set twice"},
        {"super.users = User:a\n  super.users =\n", "busd.conf:2: super.users is set twice"},
        {"topic.access.read = user:a ;group:b\n", "write user:a,user:b for a list"},
        {"data.dir =\xc2\xa0/ssd\n", "busd.conf:1: the line has a no-break space"},
        {"data.dir = /ssd\xc2\xa0; fast\n", "busd.conf:1: the line has a no-break space"},
        {"data.dir = /ssd\xc2\xa0\n", "busd.conf:1: the line has a no-break space"},
        {"log.retention.ms = 6M\n", "minutes, not months"},
        {"# old Mac\rnum.partitions = 2\r", "busd.conf:1: unexpected control character 0x0d"},
        {"data.dir = /a ; old Mac\rnum.partitions = 2\r", "unexpected control character 0x0d"},
        {"data.dir = /\033[0ma\n", "busd.conf:1: unexpected control character 0x1b"},
        {"\ndata.dir = /caf\xe9\n", "busd.conf:2: the text is not valid UTF-8: save the file as"},
        {"\xff\xfe#", "busd.conf:1: the text is in UTF-16: save the file as UTF-8"},
        {"[server]\nnum.partitions = 1\n", "busd.conf:2: unknown section [server]"},
        {"num.partitions\n", "busd.conf:1:"},
        {"[busd\n", "busd.conf:1:"},
        {"= 4\n", "busd.conf:1:"},
    };

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        struct settings settings;
        CU_ASSERT_EQUAL(read_text(bad[i].text, &settings), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), bad[i].message));
        settings_fini(&settings);
    }
}

static void
test_written_forms(void)
{
    static const struct {
        const char *text;
        unsigned id;
        const char *value;
    } good[] = {
        {"\xef\xbb\xbf"
         "data.dir = /a\r\n",
            BROKER_DATA_DIR, "/a"},
        {"# one\n\xef\xbb\xbf"
         "data.dir = /a",
            BROKER_DATA_DIR, "/a"},
        {"# caf\xe9\ndata.dir = /caf\xc3\xa9 ; caf\xe9\n", BROKER_DATA_DIR, "/caf\xc3\xa9"},
        {"# \033[0m\n ; \001\ndata.dir = /a ; \032\n", BROKER_DATA_DIR, "/a"},
        {"[other]\n[busd] # ours\n  log.level = info\n\tdata.dir\t=\t/a \n", BROKER_DATA_DIR, "/a"},
        {"data.dir = /a#1;2=3 b ; see #4", BROKER_DATA_DIR, "/a#1;2=3 b"},
        {"data.dir = /a \\#1\\#", BROKER_DATA_DIR, "/a #1\\#"},
        {"data.dir = /a ;User:anna made it", BROKER_DATA_DIR, "/a"},
        {"data.dir = /x\xc2\xa0y ; \xc2\xa0", BROKER_DATA_DIR, "/x\xc2\xa0y"},
        {"data.dir = ; the default", BROKER_DATA_DIR, ""},
        {"listeners = a:1\n data.dir = /a\n", BROKER_DATA_DIR, "/a"},
        {"listeners = a:1\n data.dir: /a\n", BROKER_DATA_DIR, "/a"},
        {"listeners =\n a:1, ; b:2\n\n # c:3\n [::1]:4\n", BROKER_LISTENERS, "a:1,[::1]:4"},
        {"super.users = User:a;User:b ; both", BROKER_SUPER_USERS, "User:a;User:b"},
        {"super.users = User:a ; user: the operator", BROKER_SUPER_USERS, "User:a"},
        {"super.users =\n User:CN=a,O=x\n User:b;\n ;User:c\n User:d", BROKER_SUPER_USERS,
            "User:CN=a,O=x;User:b;User:d"},
    };

    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        struct settings settings;
        CU_ASSERT_EQUAL(read_text(good[i].text, &settings), 0);
        CU_ASSERT_STRING_EQUAL(settings_text(&settings, good[i].id), good[i].value);
        settings_fini(&settings);
    }
}

static void
test_size_limit(void)
{
    enum { LIMIT = 1 << 20 };
    static char text[LIMIT + 2];
    struct settings settings;
    int used = snprintf(text, sizeof text, "super.users = User:%03000d\n#", 0);
    memset(text + used, 'x', (size_t)(LIMIT - used));

    CU_ASSERT_EQUAL(read_text(text, &settings), 0);
    CU_ASSERT_EQUAL(strlen(settings_text(&settings, BROKER_SUPER_USERS)), 3005);
    settings_fini(&settings);

    text[LIMIT] = 'x';
    CU_ASSERT_EQUAL(read_text(text, &settings), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_STRING_EQUAL(err_text(), "busd.conf: the file is larger than the limit of 1 MiB");
    settings_fini(&settings);
}

static void
test_unexpanded_paths(void)
{
    static const char *const bad[] = {"data.dir=~/bus", "data.dir=$HOME/bus", "data.dir=\"/bus\"",
        "data.dir='/bus'", "socket.path=~/bus.sock"};
    struct config_flags flags = {.file = "/dev/null", .set_count = 1};
    struct config config;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        flags.sets[0] = bad[i];
        CU_ASSERT_EQUAL(config_load(&flags, &config), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "write the full path, or put ./ before"));
    }

    flags.sets[0] = "data.dir=./~/bus";
    CU_ASSERT_EQUAL_FATAL(config_load(&flags, &config), 0);
    config_fini(&config);

    setenv("BUSD_SOCKET_PATH", "/bus.sock\r", 1);
    CU_ASSERT_EQUAL(config_load(&flags, &config), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "BUSD_SOCKET_PATH: the value has a carriage return"));
    unsetenv("BUSD_SOCKET_PATH");
}

static enum config_command
parse(struct config_flags *flags, int argc, const char *const *args)
{
    char *argv[16] = {0};
    CU_ASSERT_FATAL(argc < 16);
    for (int i = 0; i < argc; i++)
        argv[i] = (char *)(uintptr_t)args[i];

    optind = 0; /* reset getopt_long() */
    opterr = 0;
    return config_parse_flags(argc, argv, flags);
}

static void
write_text(const char *path, const char *text)
{
    FILE *stream = fopen(path, "w");
    CU_ASSERT_PTR_NOT_NULL_FATAL(stream);
    fputs(text, stream);
    fclose(stream);
}

static void
test_flags(void)
{
    char file[] = "/tmp/shmbus-test-config-XXXXXX";
    int fd = mkstemp(file);
    CU_ASSERT_FATAL(fd >= 0);
    close(fd);
    write_text(file, "num.partitions = 2\ndata.dir = /x\nsocket.path = /y\nsocket.mode = 0600\n");

    const char *const args[] = {"busd", "--set", "num.partitions=3", "--data=/d", "--set",
        "num.partitions=5", "--socket", "/s", "--check-config", "--config", file};
    struct config_flags flags;
    struct config config;
    char path[CONFIG_PATH_BYTES_MAX];

    CU_ASSERT_EQUAL(parse(&flags, 11, args), CONFIG_CHECK);
    CU_ASSERT_EQUAL_FATAL(config_load(&flags, &config), 0);
    unlink(file);

    CU_ASSERT_EQUAL(settings_int(&config.settings, BROKER_SOCKET_MODE), 0600);
    CU_ASSERT_EQUAL(settings_int(&config.settings, BROKER_NUM_PARTITIONS), 5);
    CU_ASSERT_EQUAL(config_data_dir(&config.settings, path), 0);
    CU_ASSERT_STRING_EQUAL(path, "/d");
    CU_ASSERT_EQUAL(config_socket_path(&config.settings, path), 0);
    CU_ASSERT_STRING_EQUAL(path, "/s");
    config_fini(&config);

    static const char *const version[] = {"busd", "--version"};
    CU_ASSERT_EQUAL(parse(&flags, 2, version), CONFIG_VERSION);
    static const char *const help[] = {"busd", "--help"};
    CU_ASSERT_EQUAL(parse(&flags, 2, help), CONFIG_HELP);
    static const char *const unknown[] = {"busd", "--sett", "x"};
    CU_ASSERT_EQUAL(parse(&flags, 3, unknown), CONFIG_USAGE);
    static const char *const none[] = {"busd"};
    CU_ASSERT_EQUAL(parse(&flags, 1, none), CONFIG_RUN);

    flags.sets[0] = "nonsense=1";
    flags.set_count = 1;
    flags.file = "/dev/null";
    CU_ASSERT_EQUAL(config_load(&flags, &config), -BUS_ERR_INVALID_CONFIG);

    flags.set_count = 0;
    flags.file = "/nowhere/busd.conf";
    CU_ASSERT(config_load(&flags, &config) < 0);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "/nowhere/busd.conf"));
}

static void
test_reload(void)
{
    char path[] = "/tmp/shmbus-test-config-XXXXXX";
    int fd = mkstemp(path);
    CU_ASSERT_FATAL(fd >= 0);
    close(fd);

    write_text(path, "num.partitions = 2\nlog.retention.ms = 1h\nsocket.mode = 0600\n");
    struct config_flags flags = {.file = path, .sets = {"flush.interval.ms=50ms"}, .set_count = 1};
    struct config config;
    CU_ASSERT_EQUAL_FATAL(config_load(&flags, &config), 0);

    write_text(path, "num.partitions = 3\nsocket.mode = 0660\nflush.interval.ms = 70\n");
    struct config loaded;
    CU_ASSERT_EQUAL_FATAL(config_load(&flags, &loaded), 0);
    CU_ASSERT_EQUAL(config_apply(&config, &loaded), 0);
    config_fini(&loaded);

    /* A removed setting returns to its default, socket.mode needs a restart, and the command line
     * still overrides the file. */
    CU_ASSERT_EQUAL(settings_int(&config.settings, BROKER_NUM_PARTITIONS), 3);
    CU_ASSERT_EQUAL(settings_int(&config.settings, BROKER_TOPIC_RETENTION_MS), 604800000);
    CU_ASSERT_EQUAL(settings_int(&config.settings, BROKER_SOCKET_MODE), 0600);
    CU_ASSERT_EQUAL(settings_int(&config.settings, BROKER_FLUSH_INTERVAL_MS), 50);

    write_text(path, "num.partitions = 4\nnonsense = 1\n");
    CU_ASSERT_EQUAL(config_load(&flags, &loaded), -BUS_ERR_INVALID_CONFIG);
    unlink(path);
    CU_ASSERT(config_load(&flags, &loaded) < 0);
    config_fini(&config);
}

static void
test_long_paths(void)
{
    struct settings settings;
    char path[CONFIG_PATH_BYTES_MAX];
    char *before = getenv("XDG_RUNTIME_DIR");
    char *saved = before ? strdup(before) : NULL;
    char dir[400];
    memset(dir, 'd', sizeof dir - 1);
    dir[0] = '/';
    dir[sizeof dir - 1] = '\0';

    settings_init(&settings, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    setenv("XDG_RUNTIME_DIR", dir, 1);
    int rc = config_socket_path(&settings, path);
    CU_ASSERT_EQUAL(rc, geteuid() == 0 ? 0 : -BUS_ERR_INVALID_CONFIG);

    if (saved)
        setenv("XDG_RUNTIME_DIR", saved, 1);
    else
        unsetenv("XDG_RUNTIME_DIR");
    free(saved);
}

static void
test_long_relative_path(void)
{
    struct settings settings;
    char path[CONFIG_PATH_BYTES_MAX], dir[128], line[256];
    snprintf(dir, sizeof dir, "/tmp/shmbus-test-%0100d-XXXXXX", 0);
    snprintf(line, sizeof line, "data.dir=%0150d", 0);
    CU_ASSERT_EQUAL(read_text(line, &settings), 0);
    int previous = open(".", O_PATH | O_CLOEXEC);
    CU_ASSERT_FATAL(previous >= 0 && mkdtemp(dir) && chdir(dir) == 0);

    CU_ASSERT_EQUAL(config_data_dir(&settings, path), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_STRING_EQUAL(err_text(), "data.dir: the path is too long");

    CU_ASSERT(fchdir(previous) == 0 && rmdir(dir) == 0);
    close(previous);
    settings_fini(&settings);
}

/** Every value is distinct and differs from its default, so that mix-ups are detected. */
static void
test_maintenance_settings(void)
{
    struct settings settings;
    CU_ASSERT_EQUAL(read_text("log.retention.check.interval.ms = 1001\n"
                              "log.cleaner.backoff.ms = 1002\n"
                              "producer.id.expiration.ms = 1003\n"
                              "log.cleaner.dedupe.buffer.size = 100004\n"
                              "log.cleaner.io.max.bytes.per.second = 100005\n"
                              "log.cleaner.io.busy.bytes.per.second = 100006\n"
                              "log.initial.task.delay.ms = 1007\n"
                              "log.cleaner.threads = 0\n",
                        &settings),
        0);

    struct maintenance_config config = maintenance_config_from_settings(&settings);
    CU_ASSERT_EQUAL(config.retention_check_ms, 1001);
    CU_ASSERT_EQUAL(config.backoff_ms, 1002);
    CU_ASSERT_EQUAL(config.producer_expiration_ms, 1003);
    CU_ASSERT_EQUAL(config.dedupe_bytes, 100004);
    CU_ASSERT_EQUAL(config.bytes_per_second_max, 100005);
    CU_ASSERT_EQUAL(config.busy_bytes_per_second, 100006);
    CU_ASSERT_EQUAL(config.retention_delay_ms, 1007);
    CU_ASSERT_FALSE(config.cleaner_enabled);
    settings_fini(&settings);
}

static const struct unit_case cases[] = {
    {"a valid file is parsed", test_good_file},
    {"an invalid file is rejected with its line number", test_bad_files},
    {"a file is read as people and editors write it", test_written_forms},
    {"a line may be long, and the file may have 1 MiB", test_size_limit},
    {"a path that only a shell would understand is rejected", test_unexpanded_paths},
    {"flags override the file", test_flags},
    {"reloading applies only dynamic settings", test_reload},
    {"an overlong path is rejected", test_long_paths},
    {"the working directory counts towards the length of a relative path", test_long_relative_path},
    {"retention and compaction settings reach the storage layer", test_maintenance_settings},
    {NULL, NULL},
};

void
register_config(void)
{
    unit_register("config", cases);
}
