/* SPDX-License-Identifier: Apache-2.0
 * Generates the tables of the man pages and of busd.conf from the definitions that the code uses.
 */
/*
 * Runs at build time as: mangen PAGE.in >PAGE. It replaces each of these lines with mdoc list
 * items:
 *
 *     @TABLE config@    the settings in busd/config/broker.def
 *     @TABLE topic@     the settings in busd/config/topic.def
 *     @TABLE group@     the settings in busd/config/group.def
 *     @TABLE client@    the settings in libbus/client/client.def
 *     @TABLE errors@    the errors in libbus/bus/errors.def
 *     @TABLE health-CLASS@  the checks of a class in busd/api/status/health.def
 *     @TABLE metrics@   the metrics in busd/metrics/metrics.def
 *     @TABLE requests@  the Kafka requests in libbus/protocol/kafka.messages
 *
 * It replaces a line such as @OPTIONS topic create@ with a whole list: the options of that command
 * of busctl, from man/options.def. @OPTIONS global@ stands for those of every command.
 *
 * For busd.conf.in, it replaces these lines with settings that are commented out:
 *
 *     @TABLE config-file@   the settings in busd/config/broker.def
 *     @TABLE topic-file@    the daemon's defaults for those in busd/config/topic.def
 *     @TABLE group-file@    the daemon's defaults for those in busd/config/group.def
 *
 * An unknown table or command makes mangen exit with status 1. The other placeholders (@VERSION@,
 * @BUSCTL@ …) are replaced by sed; see SUBSTITUTE in Makefile.am.
 */
#include "protocol/apis.h"
#include "text/units.h"

#include <inttypes.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

enum type { BOOL, DOUBLE, ENUM, INT, LIST, LONG, STRING };

static const char *const type_words[] = {
    "true or false", "a number", "one of", "an integer", "a list", "an integer", "a string"};

struct option {
    const char *name;
    const char *default_value;
    const char *unit; /* or the allowed values, separated by '|' */
    const char *text;
    const char *remark; /* a closing sentence about scope or restarts; may be "" */
    double min_real, max_real;
    int64_t min, max;
    enum type type;
};

enum { LINE_COLUMNS = 76 };

static int column; /* of the output line */

/* Writes one character, escaping it if it is special to roff. */
static void
put_char(char c, bool starts_line)
{
    if (starts_line && (c == '.' || c == '\''))
        fputs("\\&", stdout);
    if (c == '\\')
        fputs("\\e", stdout);
    else if (c == '-')
        fputs("\\-", stdout);
    else
        putchar(c);
}

static void
end_line(void)
{
    if (column > 0)
        putchar('\n');
    column = 0;
}

/* Writes word-wrapped text. Each sentence starts on a new line, as mdoc requires. */
static void
put_text(const char *text)
{
    while (*text) {
        size_t word = strcspn(text, " ");
        if (word > 0 && column > 0 && column + 1 + (int)word > LINE_COLUMNS)
            end_line();
        else if (word > 0 && column > 0)
            column += putchar(' ') == ' ';
        bool starts_line = column == 0;
        for (size_t i = 0; i < word; i++)
            put_char(text[i], starts_line && i == 0);
        column += (int)word;
        if (word > 0 && text[word - 1] == '.' && (text[word] == ' ' || text[word] == '\0'))
            end_line();
        text += word;
        text += strspn(text, " ");
    }
}

/* Appends "a|b" to `to` as "a, b". */
static void
add_words(char *to, size_t capacity, const char *words)
{
    size_t used = strlen(to);
    for (; *words && used + 3 < capacity; words++) {
        if (*words == '|')
            to[used++] = ',';
        to[used++] = *words == '|' ? ' ' : *words;
    }
    to[used] = '\0';
}

static void
add_integer_range(char *to, size_t capacity, const struct option *option)
{
    size_t used = strlen(to);
    to += used;
    capacity -= used;
    if (strcmp(option->unit, "octal") == 0)
        snprintf(to, capacity, " from %" PRIo64 " to %" PRIo64 ", octal", (uint64_t)option->min,
            (uint64_t)option->max);
    else if (option->min == INT64_MIN)
        to[0] = '\0';
    else if (option->max == INT64_MAX)
        snprintf(to, capacity, " of at least %" PRId64 "%s%s", option->min,
            option->unit[0] ? ", in " : "", option->unit);
    else
        snprintf(to, capacity, " from %" PRId64 " to %" PRId64 "%s%s", option->min, option->max,
            option->unit[0] ? ", in " : "", option->unit);
}

/* Describes the allowed values, as in "an integer from 1 to 10, in bytes". */
static void
describe_range(char *to, size_t capacity, const struct option *option)
{
    snprintf(to, capacity, "%s", type_words[option->type]);
    size_t used = strlen(to);
    if (option->type == ENUM || (option->type == LIST && strchr(option->unit, '|'))) {
        snprintf(to + used, capacity - used, ": ");
        add_words(to, capacity, option->unit);
    } else if (option->type == INT || option->type == LONG) {
        add_integer_range(to, capacity, option);
    } else if (option->type == DOUBLE) {
        snprintf(to + used, capacity - used, " from %g to %g", option->min_real, option->max_real);
    } else if (option->type == STRING) {
        snprintf(to + used, capacity - used, " of up to %" PRId64 " bytes", option->max);
    }
}

static void
put_option(const struct option *option)
{
    char range[256], line[512];
    fputs(".It Cm ", stdout);
    put_text(option->name);
    end_line();
    put_text(option->text);
    describe_range(range, sizeof range, option);
    snprintf(line, sizeof line, "Value: %s.", range);
    put_text(line);
    snprintf(line, sizeof line, "Default: %s.",
        option->default_value[0] ? units_display(option->default_value) : "empty");
    put_text(line);
    put_text(option->remark);
    end_line();
}

/* Writes word-wrapped text as comment lines of busd.conf. */
static void
put_comment(const char *text)
{
    while (*text) {
        int word = (int)strcspn(text, " ");
        if (column + 1 + word > LINE_COLUMNS)
            end_line();
        column += printf("%s %.*s", column == 0 ? "#" : "", word, text);
        text += word;
        text += strspn(text, " ");
    }
}

/* Writes a setting with its default value as a comment of busd.conf, below its description. */
static void
put_file_setting(const struct option *option)
{
    char range[256], line[512];
    putchar('\n');
    put_comment(option->text);
    describe_range(range, sizeof range, option);
    snprintf(line, sizeof line, "Value: %s.", range);
    put_comment(line);
    put_comment(option->remark);
    end_line();
    printf("#%s =%s%s\n", option->name, option->default_value[0] ? " " : "",
        units_display(option->default_value));
}

static void
put_broker_settings(void (*put)(const struct option *))
{
#define RESTART "A change takes effect after a restart."
#define DYNAMIC ""
#define X(name, row, type, standard, min, max, unit, when, since, text)                            \
    put(&(const struct option){(name), (standard), (unit), (text), (when), (double)(min),          \
        (double)(max), (int64_t)(min), (int64_t)(max), (type)});
#include "config/broker.def"
#undef X
#undef RESTART
#undef DYNAMIC
}

static void
put_config(void)
{
    put_broker_settings(put_option);
}

static void
put_config_file(void)
{
    put_broker_settings(put_file_setting);
}

/* A row of topic.def or group.def, under one of its two names. */
#define INHERITED(name, remark, type, standard, min, max, unit, text)                              \
    (&(const struct option){(name), (standard), (unit), (text), (remark), (double)(min),           \
        (double)(max), (int64_t)(min), (int64_t)(max), (type)})

#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    put_file_setting(                                                                              \
        INHERITED(broker_name, "Default of " name ".", type, standard, min, max, unit, text));

static void
put_topic_file(void)
{
#include "config/topic.def"
}

static void
put_group_file(void)
{
#include "config/group.def"
}

#undef X
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    put_option(INHERITED(                                                                          \
        name, "Server default property: " broker_name ".", type, standard, min, max, unit, text));

static void
put_topic(void)
{
#include "config/topic.def"
}

static void
put_group(void)
{
#include "config/group.def"
}

#undef X

static void
put_client(void)
{
#define SCOPE_CONNECTION "Applies to connections."
#define SCOPE_CLIENT "Applies to producers and consumers."
#define SCOPE_PRODUCER "Applies to producers."
#define SCOPE_CONSUMER "Applies to consumers."
#define X(name, field, type, standard, min, max, unit, scope, choices, text)                       \
    put_option(&(const struct option){(name), (standard), choices[0] ? choices : (unit), (text),   \
        SCOPE_##scope, (double)(min), (double)(max), (int64_t)(min), (int64_t)(max), (type)});
#include "client/client.def"
#undef X
}

static void
put_error(int number, const char *name, bool retriable, const char *text)
{
    char line[256];
    printf(".It Dv BUS_ERR_%s Pq %d\n", name, number);
    snprintf(line, sizeof line, "%s%s.", text, retriable ? "; retriable" : "");
    put_text(line);
    end_line();
}

static void
put_errors(void)
{
#define BUS_DEF(number, name, retriable, text) put_error((number), #name, (retriable) != 0, (text));
#include <bus/errors.def>
#undef BUS_DEF
}

static void
put_metric(const char *name, const char *type, const char *labels, const char *text)
{
    printf(
        ".It Li %s%s%s%s Pq %s\n", name, labels[0] ? "{" : "", labels, labels[0] ? "}" : "", type);
    put_text(text);
    end_line();
}

static void
put_metrics(void)
{
#define X(id, name, type, scope, labels, text) put_metric((name), #type, (labels), (text));
#include "metrics/metrics.def"
#undef X
}

static void
put_check(const char *name, const char *stop_rule, const char *hint, const char *text)
{
    printf(".It Li %s\n", name);
    put_text(text);
    if (strcmp(stop_rule, "UNSAFE") == 0)
        put_text("The check makes 'cluster status' fail.");
    else if (strcmp(stop_rule, "UNSAFE_IF_CRITICAL") == 0)
        put_text("If critical, the check makes 'cluster status' fail.");
    end_line();

    puts(".Pp\nHint:");
    put_text(hint);
    putchar('.');
    end_line();
}

static void
put_checks(const char *selected_class)
{
#define BUSCTL "@BUSCTL@"
#define X(ID, name, CLASS, STOP, hint, text)                                                       \
    if (strcmp(#CLASS, selected_class) == 0)                                                       \
        put_check((name), #STOP, (hint), (text));
#include "api/status/health.def"
#undef X
}

static void
put_bus_checks(void)
{
    put_checks("BUS");
}

static void
put_application_checks(void)
{
    put_checks("APPLICATION");
}

static void
put_loss_checks(void)
{
    put_checks("LOSS");
}

static void
put_requests(void)
{
    for (size_t i = 0; i < api_table_count; i++) {
        const struct api_info *api = &api_table[i];
        if (!(api->listeners & API_LISTENER_TCP))
            continue;
        printf(".It %s Ta %d Ta %d", api->name, api->key, api->min_announced);
        if (api->max > api->min_announced)
            printf("\\(en%d", api->max);
        fputs(" Ta ", stdout);
        if (api->flexible_from == SCHEMA_NEVER)
            puts("never");
        else
            printf("%d\n", api->flexible_from);
    }
}

static const struct {
    const char *mark;
    void (*put)(void);
} tables[] = {
    {"@TABLE client@\n", put_client},
    {"@TABLE config@\n", put_config},
    {"@TABLE config-file@\n", put_config_file},
    {"@TABLE errors@\n", put_errors},
    {"@TABLE group@\n", put_group},
    {"@TABLE group-file@\n", put_group_file},
    {"@TABLE health-application@\n", put_application_checks},
    {"@TABLE health-bus@\n", put_bus_checks},
    {"@TABLE health-loss@\n", put_loss_checks},
    {"@TABLE metrics@\n", put_metrics},
    {"@TABLE requests@\n", put_requests},
    {"@TABLE topic@\n", put_topic},
    {"@TABLE topic-file@\n", put_topic_file},
};

static const struct command_option {
    const char *mark;
    const char *short_name; /* may be "" */
    const char *long_name;
    const char *value; /* "N", or choices as in "none|zstd"; "" for a flag */
    const char *text;
} command_options[] = {
#define X(command, short_name, long_name, value, text)                                             \
    {"@OPTIONS " command "@\n", (short_name), (long_name), (value), (text)},
#include "options.def"
#undef X
};

static void
put_command_option(const struct command_option *option)
{
    fputs(".It", stdout);
    if (option->short_name[0])
        printf(" Fl %s ,", option->short_name);
    printf(" Fl -%s%s", option->long_name, option->value[0] ? " Ar " : "");

    /* With blanks around each bar, a long list of choices can be wrapped. */
    for (const char *at = option->value; *at; at++) {
        if (*at == '|')
            fputs(" | ", stdout);
        else
            putchar(*at);
    }
    putchar('\n');

    put_text(option->text);
    end_line();
}

/* Writes the list that `mark` stands for. Returns false if no command with options has the mark. */
static bool
put_command_options(const char *mark)
{
    bool found = false;

    puts(".Bl -tag -width Ds");
    for (size_t i = 0; i < sizeof command_options / sizeof command_options[0]; i++) {
        if (strcmp(mark, command_options[i].mark) == 0) {
            put_command_option(&command_options[i]);
            found = true;
        }
    }
    puts(".El");

    if (!found)
        fprintf(stderr, "mangen: no such command in man/options.def: %s", mark);
    return found;
}

static bool
put_line(const char *line)
{
    if (strncmp(line, "@OPTIONS ", 9) == 0)
        return put_command_options(line);

    if (strncmp(line, "@TABLE ", 7) != 0) {
        fputs(line, stdout);
        return true;
    }
    for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++) {
        if (strcmp(line, tables[i].mark) == 0) {
            tables[i].put();
            return true;
        }
    }
    fprintf(stderr, "mangen: unknown table: %s", line);
    return false;
}

int
main(int argc, char **argv)
{
    FILE *page = argc == 2 ? fopen(argv[1], "r") : NULL;
    if (!page) {
        fprintf(stderr, "usage: mangen PAGE.in\n");
        return 2;
    }
    char line[4096];
    bool good = true;
    while (good && fgets(line, sizeof line, page))
        good = put_line(line);
    good = good && !ferror(page);
    fclose(page);
    return good && fflush(stdout) == 0 && !ferror(stdout) ? 0 : 1;
}
