/* SPDX-License-Identifier: Apache-2.0
 * shmbus-forward: forwards topics between the local busd and a remote Kafka cluster.
 */
#include "base/clock.h"
#include "base/err.h"
#include "forward/ends.h"
#include "forward/kafka.h"
#include "forward/session.h"
#include "forward/topics.h"
#include "text/units.h"

#include <getopt.h>
#include <stdlib.h>
#include <string.h>

enum { EXIT_USAGE = 2, WORD_LENGTH_MAX = 100, RATE_MIN = 1000, MAX_OUTAGE_MS = 600000 };

static const char usage[] =
    "usage: shmbus-forward {--to | --from} HOST:PORT[,...] [OPTION]... TOPIC...\n"
    "Forward topics between the local busd and a remote Kafka or shmbus cluster.\n"
    "A TOPIC that starts with ^ is a regular expression.\n"
    "\n"
    "      --to ADDRESS       forward local topics to that cluster\n"
    "      --from ADDRESS     forward topics of that cluster to the local one\n"
    "  -F, --properties FILE  librdkafka's settings, such as those for TLS and SASL\n"
    "      --prefix TEXT      put this before the name of each target topic\n"
    "      --name NAME        keep the positions under this name (default: made\n"
    "                         of the direction, the address and the prefix)\n"
    "      --exactly-once     use transactions, so that no failure repeats a record\n"
    "      --from-beginning   start a new link of --from at the oldest records,\n"
    "                         even if another link has committed in its group;\n"
    "                         a reset of that group takes precedence\n"
    "      --rate BYTES       transfer at most this much per second, such as 200k\n"
    "      --dead-letters TOPIC\n"
    "                         move rejected records to this local topic\n"
    "      --max-outage TIME  report a longer outage to busd (default: 10m)\n"
    "      --socket PATH      the socket of busd\n"
    "  -h, --help             print this text\n"
    "      --version          print the version\n"
    "\n"
    "example:\n"
    "  shmbus-forward --to kafka.example.com:9093 -F client.properties \\\n"
    "      --prefix site7. '^sensors\\.'\n";

struct arguments {
    struct link link;
    const char *to, *from, *name, *socket;
};

static int
check_word(const char *option, const char *text)
{
    if (!text || (strlen(text) <= WORD_LENGTH_MAX && !text[strspn(text, TOPIC_CHARACTERS)]))
        return 0;
    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "invalid %s '%s': expected at most %d letters, digits, '.', '_' and '-'", option, text,
        WORD_LENGTH_MAX);
}

/* Validates the arguments as a whole, and derives the link's name and its two ends from them. */
static int
complete_link(struct arguments *a)
{
    struct link *link = &a->link;
    link->address = a->to ? a->to : a->from;
    if (!a->to == !a->from || !*link->address)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "expected either --to or --from, with an address");
    if (link->selector_count == 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "expected a topic or a pattern");
    if (a->to && link->from_beginning)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "--from-beginning needs --from: a new link of --to always starts there");

    /* The name is also that of a topic, so the characters that a topic cannot have are replaced. */
    if (a->name)
        snprintf(link->name, sizeof link->name, "shmbus-forward.%s", a->name);
    else
        snprintf(link->name, sizeof link->name, "shmbus-forward.%.100s%s-%.120s", link->prefix,
            a->to ? "to" : "from", link->address);
    for (char *c = link->name; *(c += strspn(c, TOPIC_CHARACTERS));)
        *c = '-';

    link->is_inbound = a->from != NULL;
    /* With --from, the records and the positions are both local, so one transaction always has
     * both. */
    link->is_exactly_once |= link->is_inbound;
    link->source_cluster = a->from ? &remote_cluster : &local_cluster;
    link->target_cluster = a->from ? &local_cluster : &remote_cluster;
    link->source = a->from ? &remote_source : &local_source;
    link->sink = a->from ? &local_sink : &remote_sink;

    int rc = check_word("--prefix", link->prefix);
    if (rc == 0)
        rc = topics_check_selectors(link);
    return rc < 0 ? rc : check_word("--name", a->name);
}

/* Exits for --help and --version. */
static int
parse_arguments(int argc, char **argv, struct arguments *a)
{
    static const struct option options[] = {{"to", 1, NULL, 't'}, {"from", 1, NULL, 'f'},
        {"properties", 1, NULL, 'F'}, {"prefix", 1, NULL, 'p'}, {"name", 1, NULL, 'n'},
        {"exactly-once", 0, NULL, 'e'}, {"rate", 1, NULL, 'r'}, {"socket", 1, NULL, 's'},
        {"dead-letters", 1, NULL, 'd'}, {"max-outage", 1, NULL, 'o'}, {"help", 0, NULL, 'h'},
        {"from-beginning", 0, NULL, 'b'}, {"version", 0, NULL, 'v'}, {0}};

    for (int key; (key = getopt_long(argc, argv, ":F:h", options, NULL)) != -1;) {
        switch (key) {
        case 't':
            a->to = optarg;
            break;
        case 'f':
            a->from = optarg;
            break;
        case 'n':
            a->name = optarg;
            break;
        case 's':
            a->socket = optarg;
            break;
        case 'F':
            a->link.properties = optarg;
            break;
        case 'p':
            a->link.prefix = optarg;
            break;
        case 'e':
            a->link.is_exactly_once = true;
            break;
        case 'b':
            a->link.from_beginning = true;
            break;
        case 'r':
            if (!units_parse(optarg, "bytes", &a->link.rate) || a->link.rate < RATE_MIN)
                return err_set(BUS_ERR_INVALID_ARGUMENT,
                    "invalid --rate '%s': expected at least %d bytes, such as 200k", optarg,
                    RATE_MIN);
            a->link.rate = min_i64(a->link.rate, INT32_MAX);
            break;
        case 'd':
            a->link.dead_letters = optarg;
            break;
        case 'o':
            if (!units_parse(optarg, "ms", &a->link.max_outage_ms) || a->link.max_outage_ms < 0)
                return err_set(BUS_ERR_INVALID_ARGUMENT,
                    "invalid --max-outage '%s': expected a duration, such as 12h%s", optarg,
                    units_hint(optarg, "ms"));
            break;
        case 'h':
            fputs(usage, stdout);
            exit(EXIT_SUCCESS);
        case 'v':
            printf("shmbus-forward %s (librdkafka %s)\n", bus_version(), rd_kafka_version_str());
            exit(EXIT_SUCCESS);
        default:
            return err_set(BUS_ERR_INVALID_ARGUMENT, "%s option %s: see --help",
                key == ':' ? "missing value for" : "unknown", argv[optind - 1]);
        }
    }

    a->link.selectors = (const char *const *)argv + optind;
    a->link.selector_count = (size_t)(argc - optind);
    return complete_link(a);
}

int
main(int argc, char **argv)
{
    static struct arguments a = {
        .link = {.prefix = "", .max_outage_ms = MAX_OUTAGE_MS}, .socket = ""};

    /* The settings are built here only so that a mistake in their file ends the program at once. */
    rd_kafka_conf_t *conf;
    if (parse_arguments(argc, argv, &a) < 0 || kafka_configure(&a.link, NULL, NULL, &conf) < 0) {
        fprintf(stderr, "shmbus-forward: %s\n", err_text());
        return EXIT_USAGE;
    }
    rd_kafka_conf_destroy(conf);

    trace_open(TRACE_INFO);
    trace_limit_repeats();

    int rc = link_init_process();
    if (rc == 0)
        rc = link_connect(&a.link, a.socket);
    if (rc == 0 && !link_is_stopping())
        rc = session_run_all(&a.link);
    if (rc < 0)
        trace(TRACE_ERROR, "%s", err_text());

    bus_close(&a.link.bus);
    trace_flush_repeats(true);

    if (rc == -BUS_ERR_INVALID_ARGUMENT)
        return EXIT_USAGE;
    return rc == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
