/* SPDX-License-Identifier: Apache-2.0
 * One handle of a table, which a test controls; see table_client.py.
 *
 *     table_client SOCKET [NAME=VALUE]...
 *
 * Standard input is a socket. Each line from it is a command of words, which gets one reply:
 * "= RESULT", or "! ERROR MESSAGE". Before that may come "+ KEY VALUE" for each entry that was
 * listed, and "> KEY VALUE" or "> KEY" for each change that was watched. A value is padded with
 * spaces, which are not printed.
 */
#include <bus/bus.h>
#include <bus/table.h>
#include <err.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { WORDS_MAX = 6, WAIT_MS = 60000 };

static struct bus *bus;
static struct bus_table *table;
static struct bus_producer *transactional;
static char table_name[256];
static FILE *replies;
static bool follows; /* changes are watched through the descriptor, between the commands */

static int
number(const char *word)
{
    return (int)strtol(word, NULL, 10);
}

static void
print_entry(char kind, const struct bus_entry *entry)
{
    fprintf(replies, "%c %s", kind, (const char *)entry->key);
    if (entry->value)
        fprintf(replies, " %.*s", (int)strcspn(entry->value, " "), (const char *)entry->value);
    fputc('\n', replies);
}

/* ---- writing --------------------------------------------------------------------------------- */

/* KEY VALUE [SIZE] */
static int
put(char **words)
{
    size_t length = strlen(words[1]), size = *words[2] ? (size_t)number(words[2]) : length;
    char *value = malloc(size + length + 1);
    if (!value)
        err(1, "malloc");
    memset(value, ' ', size);
    memcpy(value, words[1], length);

    int rc = bus_table_put(table, words[0], strlen(words[0]), size > 0 ? value : NULL, size);
    free(value);
    return rc;
}

static int
delete_key(char **words)
{
    return bus_table_delete(table, words[0], strlen(words[0]));
}

/* COUNT: queues puts of the keys 0 to COUNT - 1, and a deletion of the first. */
static int
fill(char **words)
{
    int rc = 0;
    for (int i = 0; rc == 0 && i < number(words[0]); i++) {
        char key[16];
        size_t size = (size_t)snprintf(key, sizeof key, "%d", i);
        rc = bus_table_put_async(table, key, size, key, size);
    }

    if (rc == 0)
        rc = bus_table_delete_async(table, "0", 1);
    return rc < 0 ? rc : bus_table_flush(table, WAIT_MS);
}

/* COUNT: queues deletions of the keys 0 to COUNT - 1. */
static int
delete_many(char **words)
{
    int rc = 0;
    for (int i = 0; rc == 0 && i < number(words[0]); i++) {
        char key[16];
        rc = bus_table_delete_async(table, key, (size_t)snprintf(key, sizeof key, "%d", i));
    }
    return rc < 0 ? rc : bus_table_flush(table, WAIT_MS);
}

static int
open_transactional(void)
{
    char id[32];
    snprintf(id, sizeof id, "table-%d", (int)getpid());
    struct bus_config *config = bus_config_new();
    bus_config_set(config, "transactional.id", id);

    int rc = bus_producer_open(bus, config, &transactional);
    bus_config_free(&config);
    return rc;
}

/* KEY [VALUE]: begins a transaction, and writes one record. */
static int
begin(char **words)
{
    const struct bus_message message = {.key = words[0],
        .key_size = strlen(words[0]),
        .value = *words[1] ? words[1] : NULL,
        .value_size = strlen(words[1])};
    struct bus_topic *topic = NULL;

    int rc = open_transactional();
    if (rc == 0)
        rc = bus_producer_topic(transactional, table_name, &topic);
    if (rc == 0)
        rc = bus_transaction_begin(transactional);
    return rc < 0 ? rc : bus_send(topic, &message, NULL);
}

/* commit|abort */
static int
end(char **words)
{
    int rc = strcmp(words[0], "commit") == 0 ? bus_transaction_commit(transactional, NULL, WAIT_MS)
                                             : bus_transaction_abort(transactional, NULL, WAIT_MS);
    return rc < 0 ? rc : bus_producer_close(&transactional, WAIT_MS);
}

/* ---- compare-and-set ------------------------------------------------------------------------- */

/* KEY AMOUNT: returns the sum. */
static int
add(char **words)
{
    int64_t sum = 0;
    int rc = bus_table_add(table, words[0], strlen(words[0]), number(words[1]), &sum);
    return rc < 0 ? rc : (int)sum;
}

/* Sets the pace of an endless command. Ends the process if the test has closed the socket. */
static void
pace(long microseconds)
{
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
    if (ppoll(&input, 1, &(struct timespec){.tv_nsec = microseconds * 1000}, NULL) > 0)
        _exit(0);
}

/* KEY: puts multiples of 2000 for ever, in bursts. */
static int
put_numbers(char **words)
{
    for (int i = 0;; i = (i + 1) % 100000) {
        char value[16];
        size_t size = (size_t)snprintf(value, sizeof value, "%d", 2000 * i);
        int rc = bus_table_put(table, words[0], strlen(words[0]), value, size);
        if (rc < 0)
            return rc;
        pace(i % 8 == 0 ? 2000 : 50);
    }
}

static void
pause_at_random(void)
{
    pace(random() % 100000);
}

static void
open_with_retries(const char *name)
{
    srandom((unsigned)getpid());
    setvbuf(stdout, NULL, _IOLBF, 0);
    while (bus_table_open(bus, name, NULL, &table) < 0)
        pause_at_random();
}

static void
print_result(int rc, const char *value)
{
    if (rc >= 0)
        printf("%s %s\n", rc == 1 ? "done" : "mismatch", value);
    else if (rc == -BUS_ERR_IN_DOUBT)
        printf("doubt %s\n", value);
    else
        errx(1, "unexpected %s: %s", bus_err_name(rc), bus_error());
}

/* TABLE add|swap: updates the key "k" for ever; see counter_load.py. */
static int
keep_updating(char **words)
{
    open_with_retries(words[0]);
    for (int i = 0; i < INT32_MAX; i++) {
        char value[128];
        struct bus_entry old = {0};
        pause_at_random();

        if (strcmp(words[1], "add") == 0) {
            int64_t sum = 0;
            puts("begin 1");
            int rc = bus_table_add(table, "k", 1, 1, &sum);
            snprintf(value, sizeof value, "%lld", (long long)sum);
            print_result(rc < 0 ? rc : 1, value);
        } else if (bus_table_get(table, "k", 1, &old) >= 0) {
            const char *name = old.value ? old.value : "";
            size_t size = (size_t)snprintf(value, sizeof value, "swap-%d-%d<%.*s", (int)getpid(), i,
                (int)strcspn(name, "< "), name);
            printf("begin %s\n", value);
            print_result(
                bus_table_put_if(table, "k", 1, old.value, old.value_size, value, size), value);
        }
    }
    return 0;
}

/* TABLE KIND: sets "k" and another key for ever, and ignores errors; see counter_load.py. */
static int
keep_writing(char **words)
{
    open_with_retries(words[0]);
    snprintf(table_name, sizeof table_name, "%s", words[0]);
    for (int i = 0; i < INT32_MAX; i++) {
        /* The padding makes compression worthwhile. */
        char key[] = {i % 2 ? 'x' : 'k', '\0'}, value[64], size[] = "300", how[8];
        snprintf(value, sizeof value, "%s-%d-%d", words[1], (int)getpid(), i);
        snprintf(how, sizeof how, "%s", i % 3 == 2 ? "abort" : "commit");

        if (strcmp(words[1], "transactional") != 0)
            (void)put((char *[]){key, value, size});
        else if (begin((char *[]){key, value}) < 0 || end((char *[]){how}) < 0)
            bus_producer_close(&transactional, 0);
        pause_at_random();
    }
    return 0;
}

/* ---- reading --------------------------------------------------------------------------------- */

/* TABLE */
static int
open_table(char **words)
{
    snprintf(table_name, sizeof table_name, "%s", words[0]);
    return bus_table_open(bus, table_name, NULL, &table);
}

/* TABLE KEY */
static int
open_key(char **words)
{
    snprintf(table_name, sizeof table_name, "%s", words[0]);
    return bus_table_open_key(bus, table_name, words[1], strlen(words[1]), NULL, &table);
}

static int
get(char **words)
{
    struct bus_entry entry;
    int rc = bus_table_get(table, words[0], strlen(words[0]), &entry);
    if (rc == 1)
        print_entry('+', &entry);
    return rc;
}

/* KEY COUNT: gets the key that often. Returns the nanoseconds for each time. */
static int
get_often(char **words)
{
    struct timespec start, now;
    struct bus_entry entry;
    size_t size = strlen(words[0]);
    int count = number(words[1]);

    clock_gettime(CLOCK_MONOTONIC, &start);
    for (int i = 0; i < count; i++)
        if (bus_table_get(table, words[0], size, &entry) != 1)
            errx(1, "get: %s", bus_error());
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (
        int)(((now.tv_sec - start.tv_sec) * 1000000000LL + now.tv_nsec - start.tv_nsec) / count);
}

static int
count(char **words)
{
    (void)words;
    size_t found = 0;
    int rc = bus_table_count(table, &found);
    return rc < 0 ? rc : (int)found;
}

/* [close]: with that word, the table is closed before the snapshot is read. */
static int
list(char **words)
{
    struct bus_entries *entries;
    struct bus_entry entry;
    int rc = bus_table_list(table, &entries);
    if (rc == 0 && *words[0])
        rc = bus_table_close(&table, WAIT_MS);

    for (size_t i = 0; rc == 0 && bus_entries_get(entries, i, &entry) == 0; i++)
        print_entry('+', &entry);
    bus_entries_free(&entries);
    return rc;
}

/* TIMEOUT */
static int
sync_table(char **words)
{
    return bus_table_sync(table, number(words[0]));
}

static int
connected(char **words)
{
    (void)words;
    return bus_table_connected(table);
}

/* 0|1 */
static int
set_no_wait(char **words)
{
    bus_table_set_no_wait(table, number(words[0]));
    return 0;
}

/* Returns the number of the calls that a forked child can make, which should be none. */
static int
use_in_child(char **words)
{
    (void)words;
    pid_t child = fork();
    if (child == 0) {
        struct bus_entry entry;
        struct bus_entries *entries;
        size_t found;
        const int results[] = {bus_table_get(table, "k", 1, &entry), bus_table_count(table, &found),
            bus_table_list(table, &entries), bus_table_put(table, "k", 1, "v", 1),
            bus_table_delete_async(table, "k", 1), bus_table_flush(table, 0),
            bus_table_sync(table, 0), bus_table_watch(table, &entry, 0), bus_table_rewind(table),
            bus_table_fd(table), bus_table_ensure(bus, "t", 0, NULL),
            bus_table_add(table, "k", 1, 1, NULL),
            bus_table_put_if(table, "k", 1, NULL, 0, "v", 1)};

        int allowed = bus_table_close(&table, 0) != 0 || table;
        for (size_t i = 0; i < sizeof results / sizeof results[0]; i++)
            allowed += results[i] != -BUS_ERR_WRONG_STATE;
        _exit(allowed);
    }

    int status;
    if (waitpid(child, &status, 0) != child || !WIFEXITED(status))
        errx(1, "the child has crashed");
    return WEXITSTATUS(status);
}

/* ---- watching -------------------------------------------------------------------------------- */

/* TIMEOUT: waits for one change, and looks its key up with the pointer that it has got. */
static int
watch(char **words)
{
    struct bus_entry entry;
    int rc = bus_table_watch(table, &entry, number(words[0]));
    if (rc != 1)
        return rc;

    print_entry('>', &entry);
    rc = bus_table_get(table, entry.key, entry.key_size, &entry);
    return rc < 0 ? rc : 1;
}

static int
drain(char **words)
{
    (void)words;
    struct bus_entry entry;
    int rc;
    while ((rc = bus_table_watch(table, &entry, 0)) == 1)
        print_entry('>', &entry);
    return rc;
}

static int
rewind_watch(char **words)
{
    (void)words;
    return bus_table_rewind(table);
}

static int
follow(char **words)
{
    (void)words;
    follows = true;
    return 0;
}

/* TIMEOUT: returns 1 if the descriptor becomes readable. */
static int
await_fd(char **words)
{
    struct pollfd event = {.fd = bus_table_fd(table), .events = POLLIN};
    return poll(&event, 1, number(words[0]));
}

static void
on_signal(int signal_number)
{
    if (signal_number == SIGUSR1)
        bus_table_wakeup(table);
    else
        bus_table_stop(table);
}

/* ---- commands -------------------------------------------------------------------------------- */

static const struct {
    const char *name;
    int (*run)(char **words);
} commands[] = {
    {"open", open_table},
    {"open-key", open_key},
    {"put", put},
    {"delete", delete_key},
    {"fill", fill},
    {"delete_many", delete_many},
    {"begin", begin},
    {"end", end},
    {"add", add},
    {"put-numbers", put_numbers},
    {"keep-updating", keep_updating},
    {"keep-writing", keep_writing},
    {"get", get},
    {"get-often", get_often},
    {"count", count},
    {"list", list},
    {"sync", sync_table},
    {"connected", connected},
    {"no-wait", set_no_wait},
    {"fork", use_in_child},
    {"watch", watch},
    {"drain", drain},
    {"rewind", rewind_watch},
    {"follow", follow},
    {"await-fd", await_fd},
};

static int
run_command(char *line)
{
    char *words[WORDS_MAX], none[] = "";
    line[strcspn(line, "\n")] = '\0';
    for (int i = 0; i < WORDS_MAX; i++)
        words[i] = line ? strsep(&line, " ") : none;

    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++)
        if (strcmp(commands[i].name, words[0]) == 0)
            return commands[i].run(words + 1);
    errx(1, "unknown command %s", words[0]);
}

/* The test sends one command at a time, so none can be waiting in the buffer of stdin. */
static void
follow_until_command(void)
{
    struct pollfd events[] = {
        {.fd = STDIN_FILENO, .events = POLLIN}, {.fd = bus_table_fd(table), .events = POLLIN}};
    while (!events[0].revents) {
        if (poll(events, 2, -1) > 0 && events[1].revents && drain(NULL) < 0)
            errx(1, "watch: %s", bus_error());
        fflush(replies);
    }
}

static void
print_log(void *context, enum bus_log_level level, const char *message)
{
    (void)context;
    if (level <= BUS_LOG_INFO)
        fprintf(stderr, "%s\n", message);
}

int
main(int argc, char **argv)
{
    struct bus_config *config = bus_config_new();
    bus_config_set(config, "socket.path", argv[1]);
    for (int i = 2; i < argc; i++) {
        const char *name = strsep(&argv[i], "=");
        if (bus_config_set(config, name, argv[i]) < 0)
            errx(1, "%s", bus_error());
    }
    if (bus_open(config, &bus) < 0 || !(replies = fdopen(dup(STDIN_FILENO), "w")))
        errx(1, "%s", bus_error());
    bus_config_free(&config);
    bus_on_log(bus, print_log, NULL);

    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    sigaction(SIGUSR1, &action, NULL);
    sigaction(SIGUSR2, &action, NULL);

    for (char line[256]; fgets(line, sizeof line, stdin);) {
        int rc = run_command(line);
        if (rc < 0)
            fprintf(replies, "! %s %s\n", bus_err_name(rc), bus_error());
        else
            fprintf(replies, "= %d\n", rc);
        fflush(replies);
        if (follows)
            follow_until_command();
    }

    bus_producer_close(&transactional, 0);
    bus_table_close(&table, 0);
    bus_close(&bus);
    return fclose(replies) != 0;
}
