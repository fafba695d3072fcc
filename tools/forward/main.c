/* SPDX-License-Identifier: Apache-2.0
 * shmbus-forward: forwards topics between the local busd and a remote Kafka cluster.
 */
#include "base/clock.h"
#include "base/err.h"
#include "forward/inbound.h"
#include "forward/outbound.h"
#include "forward/remote.h"
#include "text/units.h"

#include <getopt.h>
#include <stdlib.h>
#include <string.h>

#define TOPIC_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

enum { EXIT_USAGE = 2, WORD_LENGTH_MAX = 100, RATE_MIN = 100 };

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
    "      --exactly-once     store records and positions in one transaction\n"
    "      --rate BYTES       forward at most this much per second, such as 200k\n"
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

static int
complete_link(struct arguments *a)
{
    struct link *link = &a->link;
    link->address = a->to ? a->to : a->from;
    if (!a->to == !a->from || !*link->address)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "expected either --to or --from, with an address");
    if (link->topic_count == 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "expected a topic or a pattern");
    if (a->name)
        snprintf(link->name, sizeof link->name, "shmbus-forward.%s", a->name);
    else
        snprintf(link->name, sizeof link->name, "shmbus-forward.%.100s%s-%.120s", link->prefix,
            a->to ? "to" : "from", link->address);
    for (char *c = link->name; *(c += strspn(c, TOPIC_CHARACTERS));)
        *c = '-';
    int rc = check_word("--prefix", link->prefix);
    return rc < 0 ? rc : check_word("--name", a->name);
}

/* Exits for --help and --version. */
static int
parse_arguments(int argc, char **argv, struct arguments *a)
{
    static const struct option options[] = {{"to", 1, NULL, 't'}, {"from", 1, NULL, 'f'},
        {"properties", 1, NULL, 'F'}, {"prefix", 1, NULL, 'p'}, {"name", 1, NULL, 'n'},
        {"exactly-once", 0, NULL, 'e'}, {"rate", 1, NULL, 'r'}, {"socket", 1, NULL, 's'},
        {"help", 0, NULL, 'h'}, {"version", 0, NULL, 'v'}, {0}};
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
        case 'r':
            if (!units_parse(optarg, "bytes", &a->link.rate) || a->link.rate < RATE_MIN)
                return err_set(BUS_ERR_INVALID_ARGUMENT,
                    "invalid --rate '%s': expected at least %d bytes, such as 200k", optarg,
                    RATE_MIN);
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
    a->link.topics = (const char *const *)argv + optind;
    a->link.topic_count = (size_t)(argc - optind);
    return complete_link(a);
}

static void
on_log(void *context, enum bus_log_level level, const char *message)
{
    (void)context;
    if (level == BUS_LOG_INFO)
        trace(TRACE_INFO, "%s", message);
    else if (level < BUS_LOG_INFO)
        link_report((enum trace_level)level, "%s", message);
}

/* Sets link->bus and link->cluster_id. Waits while busd is down, unless a stop is requested. */
static int
connect_local(struct link *link, const char *socket)
{
    struct bus_config *config;
    struct bus_status status = {0};
    int rc = link_config(
        (const char *[]){"client.id", "shmbus-forward", "socket.path", socket, NULL}, &config);
    while (rc == 0 && !link_is_stopping()) {
        rc = link->bus ? 0 : bus_open(config, &link->bus);
        if (rc == 0)
            rc = bus_status(link->bus, &status);
        if (rc != -BUS_ERR_DAEMON_UNAVAILABLE && !bus_err_retriable(rc))
            break;
        link_report(TRACE_WARNING, "waiting for busd: %s", err_text());
        link_sleep_until(clock_mono_ms() + RETRY_MS_MIN);
        rc = 0;
    }
    bus_config_free(&config);
    snprintf(link->cluster_id, sizeof link->cluster_id, "%s", status.cluster_id);
    if (link->bus)
        bus_on_log(link->bus, on_log, NULL);
    return rc;
}

int
main(int argc, char **argv)
{
    struct arguments a = {.link = {.prefix = "", .rate = INT64_MAX}, .socket = ""};
    rd_kafka_conf_t *conf;
    if (parse_arguments(argc, argv, &a) < 0 ||
        remote_configure(&a.link, RD_KAFKA_CONSUMER, &conf) < 0) {
        fprintf(stderr, "shmbus-forward: %s\n", err_text());
        return EXIT_USAGE;
    }
    rd_kafka_conf_destroy(conf);
    trace_open(TRACE_INFO);
    link_catch_signals();
    int rc = connect_local(&a.link, a.socket);
    if (rc == 0 && !link_is_stopping())
        rc = a.to ? outbound_run(&a.link) : inbound_run(&a.link);
    if (rc < 0)
        trace(TRACE_ERROR, "%s", err_text());
    bus_close(&a.link.bus);
    return rc == 0 ? EXIT_SUCCESS : rc == -BUS_ERR_INVALID_ARGUMENT ? EXIT_USAGE : EXIT_FAILURE;
}
