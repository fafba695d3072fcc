/* SPDX-License-Identifier: Apache-2.0
 * The hidden `__complete` command, which computes the candidates for shell completion.
 *
 * The words before the cursor are scanned to find the command, and whether the last word is an
 * option, a value or an argument. bash passes NAME=VALUE as three words, but zsh and fish as one,
 * so both forms are handled.
 */
#include "busctl/cli/command.h"
#include "busctl/config/settings.h"

#include <stdio.h>
#include <string.h>

/* Completion must not hang: if busd does not respond in time, no topics or groups are offered. */
#define TIMEOUT_MS_TEXT "500"

/** The context of the word being completed, which is the last word of the command line. */
struct completion {
    struct ctl *ctl;
    const char *word;   /* the part typed so far */
    const char *prefix; /* text before it in the same shell word, or NULL */
    const char *group;
    const struct command *command;
    const struct opt_def *pending_option; /* the option that this word is the value of */
    const char *setting;                  /* the setting that this word is the value of, or NULL */
    enum opt_complete setting_kind;       /* the kind of that setting */
    bool seen_equals;                     /* the '=' after the setting's name was seen */
    int arguments;                        /* command arguments before this word */
};

/** A placeholder for the second word of a two-word option value. */
static const struct opt_def second_word_option = {.key = OPT_LONG, .name = "", .value = ""};

static void
offer(const struct completion *completion, const char *text, const char *tail)
{
    if (strncmp(text, completion->word, strlen(completion->word)) == 0)
        printf("%s%s%s\n", completion->prefix ? completion->prefix : "", text, tail);
}

/** Connects to busd with short timeouts. Returns NULL if busd is unavailable. */
static struct bus *
connect_with_short_timeout(const struct completion *completion)
{
    struct bus *bus = NULL;
    struct bus_config *config = bus_config_new();
    if (!config)
        return NULL;

    if (completion->ctl->socket)
        bus_config_set(config, "socket.path", completion->ctl->socket);
    bus_config_set(config, "request.timeout.ms", TIMEOUT_MS_TEXT);
    bus_config_set(config, "socket.connection.setup.timeout.ms", TIMEOUT_MS_TEXT);

    if (bus_open(config, &bus) == 0)
        bus_on_log(bus, NULL, NULL); /* a message would disturb the command line */
    bus_config_free(&config);
    return bus;
}

static void
offer_topics(const struct completion *completion)
{
    struct bus_topics *topics;
    struct bus *bus = connect_with_short_timeout(completion);
    if (bus && bus_topics_fetch(bus, NULL, &topics) == 0) {
        for (size_t i = 0; i < bus_topics_count(topics); i++)
            offer(completion, bus_topics_name(topics, i), "");
        bus_topics_free(&topics);
    }
    bus_close(&bus);
}

/**
 * Returns true if `name` needs no quoting. Any client can choose a group name, and the shell
 * inserts a candidate into the command line verbatim.
 */
static bool
is_shell_safe(const char *name)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    return name[0] != '-' && name[strspn(name, plain)] == '\0';
}

static void
offer_groups(const struct completion *completion, enum opt_complete kind)
{
    struct bus_groups *groups;
    struct bus_group_state state;
    struct bus *bus = connect_with_short_timeout(completion);
    if (bus && bus_groups_fetch(bus, NULL, &groups) == 0) {
        for (size_t i = 0; bus_groups_get(groups, i, &state) == 0; i++)
            if (is_shell_safe(state.group) &&
                (kind == OPT_GROUP || strcmp(state.type, "share") == 0))
                offer(completion, state.group, "");
        bus_groups_free(&groups);
    }
    bus_close(&bus);
}

static void
offer_transactional_ids(const struct completion *completion)
{
    struct bus_transactions *all;
    struct bus_transaction_state state;
    struct bus *bus = connect_with_short_timeout(completion);
    if (bus && bus_transactions_fetch(bus, NULL, &all) == 0) {
        for (size_t i = 0; bus_transactions_get(all, i, &state) == 0; i++)
            if (is_shell_safe(state.transactional_id))
                offer(completion, state.transactional_id, "");
        bus_transactions_free(&all);
    }
    bus_close(&bus);
}

static bool
is_of_kind(const struct setting *setting, enum opt_complete kind)
{
    bool is_topic = strcmp(setting->scope, "topic") == 0;
    bool is_busd = strcmp(setting->scope, "busd") == 0 || strcmp(setting->scope, "group") == 0;

    if (kind == OPT_ANY_SETTING)
        return true;
    if (kind == OPT_BUSD_SETTING)
        return strcmp(setting->scope, "busd") == 0;
    if (kind == OPT_QUEUE_SETTING)
        return is_topic || strncmp(setting->name, "share.", 6) == 0;
    return kind == OPT_TOPIC_SETTING ? is_topic : !is_topic && !is_busd;
}

static void
offer_settings(const struct completion *completion, enum opt_complete kind)
{
    struct setting setting;
    for (size_t i = 0; settings_at(i, &setting); i++) {
        if (is_of_kind(&setting, kind))
            offer(completion, setting.name, kind == OPT_ANY_SETTING ? "" : "=");
    }
}

/** Offers the '|'-separated `choices`. For a list, completes the item after the last comma. */
static void
offer_choices(const struct completion *completion, const char *choices, bool is_list)
{
    char text[2 * SETTING_RANGE_BYTES];
    const char *comma = is_list ? strrchr(completion->word, ',') : NULL;
    int kept = comma ? (int)(comma + 1 - completion->word) : 0;
    for (size_t length; *choices; choices += length + (choices[length] == '|')) {
        length = strcspn(choices, "|");
        snprintf(text, sizeof text, "%.*s%.*s", kept, completion->word, (int)length, choices);
        offer(completion, text, "");
    }
}

/** Offers the values of a setting if they can be enumerated: its choices, or true and false. */
static void
offer_setting_values(const struct completion *completion)
{
    struct setting setting;
    for (size_t i = 0; settings_at(i, &setting); i++) {
        if (strcmp(setting.name, completion->setting) != 0 ||
            !is_of_kind(&setting, completion->setting_kind))
            continue;

        if (strchr(setting.range, '|'))
            offer_choices(completion, setting.range, strcmp(setting.type, "list") == 0);
        else if (strcmp(setting.type, "bool") == 0)
            offer_choices(completion, "true|false", false);
    }
}

/** Offers setting values when the whole of name=value is a single shell word. */
static void
offer_pairs(const struct completion *completion, enum opt_complete kind)
{
    char name[128], text[256];
    size_t length = strcspn(completion->word, "=");
    if (length >= sizeof name)
        return;
    memcpy(name, completion->word, length);
    name[length] = '\0';

    struct completion value = *completion;
    value.word = completion->word + length + 1;
    value.setting = name;
    value.setting_kind = kind;
    value.prefix = text;
    snprintf(text, sizeof text, "%s%s=", completion->prefix ? completion->prefix : "", name);
    offer_setting_values(&value);
}

static void
offer_kind(const struct completion *completion, enum opt_complete kind)
{
    switch (kind) {
    case OPT_NOTHING:
        return;
    case OPT_TOPIC:
        offer_topics(completion);
        return;
    case OPT_GROUP:
    case OPT_QUEUE:
        offer_groups(completion, kind);
        return;
    case OPT_TRANSACTIONAL_ID:
        offer_transactional_ids(completion);
        return;
    case OPT_FILE:
        puts(":files");
        return;
    default:
        if (strchr(completion->word, '='))
            offer_pairs(completion, kind);
        else
            offer_settings(completion, kind);
        return;
    }
}

/** Offers the literal alternatives of an option value such as "none|zstd". */
static void
offer_words(const struct completion *completion, const char *words)
{
    char word[64];
    while (strchr(words, '|') || *words) {
        size_t length = strcspn(words, "|");
        size_t first = strcspn(words, "| "); /* a value may have two words */
        /* Placeholders such as N, -N and @TIME are not offered. */
        bool literal = first < sizeof word && strcspn(words, "NMT@-") >= first;
        if (literal) {
            memcpy(word, words, first);
            word[first] = '\0';
            offer(completion, word, "");
        }

        words += length;
        words += *words == '|';
    }
}

static void
offer_options(const struct completion *completion, const struct opt_def *options)
{
    char name[64];
    for (; options && options->key; options++) {
        snprintf(name, sizeof name, "--%s", options->name);
        offer(completion, name, "");
    }
}

static void
offer_commands(const struct completion *completion)
{
    const struct command *command;
    const char *last = NULL;
    for (size_t i = 0; (command = command_at(i)); i++) {
        if (completion->group) {
            if (command->group && strcmp(command->group, completion->group) == 0)
                offer(completion, command->name, "");
        } else if (!command->group) {
            offer(completion, command->name, "");
        } else if (!last || strcmp(last, command->group) != 0) {
            offer(completion, last = command->group, "");
        }
    }
}

static const struct opt_def *
find_option(const struct opt_def *options, const char *word)
{
    for (; options && options->key; options++) {
        bool by_name = word[1] == '-' && strcmp(word + 2, options->name) == 0;
        bool by_letter = word[1] == options->key && word[2] == '\0';
        if (by_name || by_letter)
            return options;
    }
    return NULL;
}

/** Returns the option named by `word` if it takes a value, and otherwise NULL. */
static const struct opt_def *
find_option_with_value(const struct completion *completion, const char *word)
{
    const struct opt_def *option = find_option(opt_global, word);
    if (!option && completion->command)
        option = find_option(completion->command->options, word);
    return option && option->value ? option : NULL;
}

/** Returns the option of a word of the form --NAME=VALUE, as zsh and fish pass it, or NULL. */
static const struct opt_def *
find_joined_option(const struct completion *completion, const char *word)
{
    char name[64];
    if (strncmp(word, "--", 2) != 0 || !strchr(word, '='))
        return NULL;
    snprintf(name, sizeof name, "%.*s", (int)strcspn(word, "="), word);
    return find_option_with_value(completion, name);
}

/** Returns true if the option value `word` takes a second word, as in "offset N". */
static bool
has_second_word(const struct opt_def *option, const char *word)
{
    size_t length = strlen(word);
    for (const char *at = option->value; at && *at; at += strcspn(at, "|"), at += *at == '|')
        if (strncmp(at, word, length) == 0 && at[length] == ' ')
            return true;
    return false;
}

/** Updates the context for the value of an option. */
static void
scan_value(struct completion *completion, const struct opt_def *option, const char *word)
{
    if (option->key == OPT_SOCKET)
        completion->ctl->socket = word;
    if (has_second_word(option, word))
        completion->pending_option = &second_word_option;
    if (option->complete >= OPT_TOPIC_SETTING) {
        completion->setting = word;
        completion->setting_kind = option->complete;
    }
}

/** Updates the context for a word that precedes the one being completed. */
static void
scan_word(struct completion *completion, const char *word)
{
    const struct opt_def *previous = completion->pending_option;
    completion->pending_option = NULL;
    if (previous) {
        /* bash splits the '=' of --socket=PATH into a separate word. */
        if (strcmp(word, "=") == 0)
            completion->pending_option = previous;
        else
            scan_value(completion, previous, word);
        return;
    }

    /* bash also splits -c NAME=VALUE into three words. NAME has been consumed as the option's
     * value. Skip the '=' here and VALUE below, so that neither counts as an argument. */
    if (completion->setting && strcmp(word, "=") == 0 && !completion->seen_equals) {
        completion->seen_equals = true;
        return;
    }

    bool was_value = completion->seen_equals;
    completion->setting = NULL;
    completion->seen_equals = false;
    if (was_value)
        return;

    /* A lone "-" is an argument, not an option. A command has at most one group, so the word after
     * a group is its command even if another group has that name. */
    const struct opt_def *joined = find_joined_option(completion, word);
    if (joined) {
        scan_value(completion, joined, strchr(word, '=') + 1);
    } else if (word[0] == '-' && word[1]) {
        completion->pending_option = find_option_with_value(completion, word);
    } else if (completion->command) {
        completion->arguments++;
    } else if (!completion->group && command_is_group(word)) {
        completion->group = word;
    } else {
        completion->command = command_find(completion->group, word);
    }
}

static void
offer_value(const struct completion *completion)
{
    if (strchr(completion->pending_option->value, '|'))
        offer_words(completion, completion->pending_option->value);
    offer_kind(completion, completion->pending_option->complete);
}

int
complete_words(struct ctl *ctl, int count, char **words)
{
    struct completion completion = {.ctl = ctl, .word = count > 0 ? words[count - 1] : ""};
    for (int i = 0; i + 1 < count; i++)
        scan_word(&completion, words[i]);

    /* In bash, the last word of "--socket=" is the '=', and the value is still empty. */
    if (completion.pending_option && strcmp(completion.word, "=") == 0)
        completion.word = "";

    /* In zsh and fish, a candidate replaces the whole of --NAME=VALUE, so it needs the prefix.
     * After an option that awaits its value, such a word is that value, and not an option. */
    char prefix[72];
    const struct opt_def *joined = find_joined_option(&completion, completion.word);
    if (joined && !completion.pending_option) {
        snprintf(prefix, sizeof prefix, "--%s=", joined->name);
        completion.pending_option = joined;
        completion.prefix = prefix;
        completion.word = strchr(completion.word, '=') + 1;
    }

    /* After -c NAME, the word being completed is either the '=' or the value that follows it. */
    bool is_equals = strcmp(completion.word, "=") == 0;
    if (completion.setting && (completion.seen_equals || is_equals)) {
        completion.word = completion.seen_equals ? completion.word : "";
        offer_setting_values(&completion);
    } else if (completion.pending_option) {
        offer_value(&completion);
    } else if (completion.word[0] == '-') {
        if (completion.command)
            offer_options(&completion, completion.command->options);
        offer_options(&completion, opt_global);
    } else if (!completion.command) {
        offer_commands(&completion);
    } else {
        offer_kind(&completion,
            completion.arguments == 0 ? completion.command->first : completion.command->others);
    }

    return ctl_flush(ctl);
}
