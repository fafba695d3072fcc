/* SPDX-License-Identifier: Apache-2.0
 * Option parsing on top of getopt_long(), with error messages that suggest corrections.
 */
#include "busctl/cli/opt.h"

#include "base/array.h"
#include "base/check.h"
#include "base/suggest.h"
#include "busctl/cli/number.h"
#include "text/memory_topic.h"
#include "text/units.h"

#include <bus/client.h>
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { OPTION_NAME_MAX = 63 }; /* no suggestions are made for longer names */

const struct opt_def opt_global[] = {
    {OPT_SOCKET, "socket", "PATH", "the Unix socket of busd; default: $BUS_SOCKET", OPT_FILE},
    {OPT_JSON, "json", NULL, "print data as JSON, one object per line", OPT_NOTHING},
    {OPT_VERBOSE, "verbose", NULL, "also report short outages and revoked partitions", OPT_NOTHING},
    {OPT_HELP, "help", NULL, "show this help", OPT_NOTHING},
    {OPT_VERSION, "version", NULL, "show the version", OPT_NOTHING},
    {0},
};

static void
add_options(struct opts *opts, const struct opt_def *defs, size_t *longs, size_t *shorts)
{
    for (; defs && defs->key; defs++) {
        MUST(*longs < OPT_DEFS_MAX);
        int key = defs->key == OPT_JSON && opts->has_own_j ? OPT_JSON_LONG : defs->key;
        opts->longs[(*longs)++] = (struct option){.name = defs->name,
            .has_arg = defs->value ? required_argument : no_argument,
            .val = key};

        if (key >= OPT_LONG)
            continue;
        opts->shorts[(*shorts)++] = (char)key;
        if (defs->value)
            opts->shorts[(*shorts)++] = ':';
    }
}

void
opts_init(struct opts *opts, struct ctl *ctl, const struct opt_def *defs, int argc, char **argv,
    bool stop_at_argument)
{
    memset(opts, 0, sizeof *opts);
    opts->ctl = ctl;
    opts->argc = argc;
    opts->argv = argv;

    size_t longs = 0, shorts = 0;
    /* '+' stops at the first argument; ':' distinguishes a missing value from an unknown option. */
    if (stop_at_argument)
        opts->shorts[shorts++] = '+';
    opts->shorts[shorts++] = ':';

    /* If the command defines -J itself, the global --json remains without a short form. */
    add_options(opts, defs, &longs, &shorts);
    opts->has_own_j = strchr(opts->shorts, OPT_JSON) != NULL;
    add_options(opts, opt_global, &longs, &shorts);

    opterr = 0;
    optind = 0; /* makes glibc reinitialize */
}

static _Noreturn void
exit_with(struct opts *opts, int code)
{
    if (code == CTL_USAGE && opts->on_invalid)
        code = opts->on_invalid(opts->ctl);
    exit(ctl_finish(opts->ctl, code));
}

/** Returns what to do instead of an option of Kafka's tools or of tail(1), or NULL. */
static const char *
hint_for_foreign_option(const char *name)
{
    static const char other_host[] =
        "this tool connects to the busd of its own host; --socket selects one of several";
    static const struct {
        const char *name, *hint;
    } foreign[] = {
        {"from-beginning", "'consume' starts at the beginning by default; see its --offset"},
        {"follow", "'consume' waits for new records by default; see its --exit"},
        {"max-messages", "use --count"},
        {"topic", "give the name of the topic as an argument"},
        {"bootstrap-server", other_host},
        {"broker-list", other_host},
        {"server", other_host},
    };

    for (size_t i = 0; i < sizeof foreign / sizeof foreign[0]; i++)
        if (strcmp(name, foreign[i].name) == 0)
            return foreign[i].hint;
    return NULL;
}

/** Reports an invalid long option. */
static int
report_long_option(struct opts *opts, const char *word)
{
    size_t length = strcspn(word + 2, "="), found = 0;
    struct suggest suggest;
    char name[OPTION_NAME_MAX + 1];
    if (length > OPTION_NAME_MAX)
        return ctl_usage(opts->ctl, "unknown option %s", word);
    memcpy(name, word + 2, length);
    name[length] = '\0';

    suggest_init(&suggest, name);
    for (const struct option *option = opts->longs; option->name; option++) {
        suggest_try(&suggest, option->name);
        found += strncmp(option->name, name, length) == 0;
    }

    /* getopt_long() returns '?' for three mistakes: a value for a known flag, for which it sets
     * optopt; a prefix of several options; and an unknown name. */
    if (optopt != 0)
        return ctl_usage(opts->ctl, "option --%s does not take a value", name);
    if (found > 1)
        return ctl_usage(opts->ctl, "option --%s is ambiguous", name);

    const char *hint = hint_for_foreign_option(name);
    if (hint) {
        ctl_fail(opts->ctl, "unknown option --%s: %s", name, hint);
        return CTL_USAGE;
    }

    if (!suggest.best)
        return ctl_usage(opts->ctl, "unknown option --%s", name);
    ctl_fail(opts->ctl, "unknown option --%s: did you mean --%s?", name, suggest.best);
    return CTL_USAGE;
}

/** Returns true if getopt's error concerns a long option. An unknown one leaves optopt at 0. */
static bool
is_long_option_error(const struct opts *opts, const char *word)
{
    if (strncmp(word, "--", 2) != 0)
        return false;
    if (optopt == 0 || optopt >= OPT_LONG)
        return true;

    /* optopt is a letter, so either form may be at fault. Within a group such as -xy, optind has
     * not advanced yet, and `word` is the previous argument. So check that it names this option. */
    for (const struct option *option = opts->longs; option->name; option++)
        if (option->val == optopt)
            return strncmp(option->name, word + 2, strcspn(word + 2, "=")) == 0;
    return false;
}

/** Reports a getopt error, naming the option as the user wrote it. */
static int
report_error(struct opts *opts, int error)
{
    const char *word = opts->argv[optind - 1];
    bool is_long = is_long_option_error(opts, word);
    char letter[3] = {'-', (char)optopt, '\0'};
    if (error == ':')
        return ctl_usage(opts->ctl, "option %s requires a value", is_long ? word : letter);
    if (is_long)
        return report_long_option(opts, word);
    if (isdigit((unsigned char)letter[1]))
        return ctl_usage(opts->ctl, "unknown option %s: put -- before a negative number", letter);
    return ctl_usage(opts->ctl, "unknown option %s", letter);
}

static void
show_version(const struct ctl *ctl)
{
    printf("%s (shmbus) %s\n", ctl->program, bus_version());
}

int
opts_next(struct opts *opts)
{
    for (;;) {
        int key = getopt_long(opts->argc, opts->argv, opts->shorts, opts->longs, NULL);
        opts->value = optarg;
        if (key == OPT_JSON && opts->has_own_j)
            return key;

        switch (key) {
        case -1:
            return OPTS_END;
        case OPT_SOCKET:
            if (!*optarg)
                exit_with(opts, ctl_usage(opts->ctl, "--socket requires a non-empty path"));
            opts->ctl->socket = optarg;
            continue;
        case OPT_JSON:
        case OPT_JSON_LONG:
            if (ctl_set_format(opts->ctl, true) != CTL_OK)
                exit_with(opts, CTL_FAILED);
            continue;
        case OPT_HELP:
            opts->ctl->help(opts->ctl);
            exit_with(opts, CTL_OK);
        case OPT_VERBOSE:
            opts->ctl->is_verbose = true;
            continue;
        case OPT_VERSION:
            show_version(opts->ctl);
            exit_with(opts, CTL_OK);
        case '?':
        case ':':
            exit_with(opts, report_error(opts, key));
        default:
            return key;
        }
    }
}

const char *
opts_next_word(struct opts *opts)
{
    return optind < opts->argc ? opts->argv[optind++] : NULL;
}

char **
opts_arguments(struct opts *opts)
{
    return opts->argv + optind;
}

int
opts_expect(struct opts *opts, int min, int max, const char *what)
{
    int have = opts->argc - optind;
    if (have < min)
        return ctl_usage(opts->ctl, "missing %s", what);
    if (max >= 0 && have > max)
        return ctl_usage(opts->ctl, "unexpected argument '%s'", opts->argv[optind + max]);
    return CTL_OK;
}

int
opts_number(const struct opts *opts, const char *name, int64_t min, int64_t max, int64_t *number)
{
    if (number_parse(opts->value, min, max, number) == 0)
        return CTL_OK;
    if (max == INT64_MAX)
        return ctl_usage(opts->ctl, "invalid %s '%s': expected a number of at least %lld", name,
            opts->value, (long long)min);
    return ctl_usage(opts->ctl, "invalid %s '%s': expected a number from %lld to %lld", name,
        opts->value, (long long)min, (long long)max);
}

int
opts_quantity(const struct opts *opts, const char *name, const char *unit, int64_t min, int64_t max,
    int64_t *number)
{
    if (units_parse(opts->value, unit, number) && *number >= min && *number <= max)
        return CTL_OK;
    if (max == INT64_MAX)
        return ctl_usage(opts->ctl, "invalid %s '%s': expected a number of at least %lld %s%s",
            name, opts->value, (long long)min, unit, units_hint(opts->value, unit));
    return ctl_usage(opts->ctl, "invalid %s '%s': expected a number from %lld to %lld %s%s", name,
        opts->value, (long long)min, (long long)max, unit, units_hint(opts->value, unit));
}

int
opts_duration(const struct opts *opts, const char *name, int64_t min, int64_t max, int64_t *ms)
{
    /* A bare number could be meant in any unit. */
    const char *text = opts->value;
    bool has_unit = *text && isalpha((unsigned char)text[strlen(text) - 1]);
    if (!has_unit && strcmp(text, "0") != 0)
        return ctl_usage(
            opts->ctl, "invalid %s '%s': expected 500ms, 90s, 1h30m or 7d", name, text);
    return opts_quantity(opts, name, "ms", min, max, ms);
}

int
opts_setting(struct opts *opts, char *argument, bool allow_reset, struct opt_settings *list)
{
    char *value = strchr(argument, '=');
    if (value == argument || (!value && !allow_reset))
        return ctl_usage(opts->ctl, "invalid setting '%s': expected name=value", argument);
    if (value)
        *value++ = '\0';

    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return ctl_no_memory(opts->ctl);
    list->items[list->count++] = (struct bus_setting){.name = argument, .value = value};
    return CTL_OK;
}

/** Reports an unknown client setting and suggests the closest name. */
static int
unknown_setting(const struct opts *opts, const char *name)
{
    struct bus_config_info def;
    struct suggest suggest;
    suggest_init(&suggest, name);
    for (size_t i = 0; bus_config_info_get(i, &def) == 0; i++)
        suggest_try(&suggest, def.name);
    if (suggest.best)
        ctl_fail(opts->ctl, "unknown setting '%s': did you mean '%s'?", name, suggest.best);
    else
        ctl_fail(opts->ctl, "unknown setting '%s': see '%s config list'", name, opts->ctl->program);
    return CTL_USAGE;
}

int
opts_config(const struct opts *opts, struct bus_config *config, const char *name, const char *value)
{
    struct bus_config_info def;
    if (bus_config_set(config, name, value) == 0)
        return CTL_OK;

    /* For a known setting, libbus's text explains what is wrong with the value. */
    for (size_t i = 0; bus_config_info_get(i, &def) == 0; i++)
        if (strcmp(def.name, name) == 0)
            return ctl_usage(opts->ctl, "%s", bus_error());
    return unknown_setting(opts, name);
}

int
opts_config_pair(const struct opts *opts, struct bus_config *config)
{
    /* The strings of argv are writable. */
    char *name = (char *)opts->value;
    char *value = strchr(name, '=');
    if (!value)
        return ctl_usage(opts->ctl, "invalid -X '%s': expected NAME=VALUE", name);
    *value++ = '\0';
    return opts_config(opts, config, name, value);
}

int
opts_memory(struct opts *opts, struct opt_settings *list)
{
    int64_t bytes;
    int code = opts_quantity(opts, "--memory", "bytes", MEMORY_TOPIC_BYTES_MIN, INT64_MAX, &bytes);
    if (code != CTL_OK)
        return code;

    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return ctl_no_memory(opts->ctl);
    list->items[list->count++] = (struct bus_setting){BUS_SETTING_MEMORY, opts->value};
    return CTL_OK;
}

void
opts_settings_fini(struct opt_settings *list)
{
    free(list->items);
    *list = (struct opt_settings){0};
}
