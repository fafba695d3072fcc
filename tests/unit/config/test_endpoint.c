/* SPDX-License-Identifier: Apache-2.0
 * Tests of the parsing and formatting of listener endpoints.
 */
#include "config/endpoint.h"

#include "base/err.h"
#include "runtime/host.h"
#include "unit/unit.h"

#include <string.h>

static void
test_accepts(void)
{
    static const struct {
        const char *word, *host, *text;
        int port;
        bool sasl, tls;
    } examples[] = {
        {"127.0.0.1:9092", "127.0.0.1", "PLAINTEXT://127.0.0.1:9092", 9092, false, false},
        {"[::1]:0", "::1", "PLAINTEXT://[::1]:0", 0, false, false},
        {":65535", "", "PLAINTEXT://:65535", 65535, false, false},
        {"plaintext://bus.example:1", "bus.example", "PLAINTEXT://bus.example:1", 1, false, false},
        {"SASL_PLAINTEXT://h:2", "h", "SASL_PLAINTEXT://h:2", 2, true, false},
        {"SSL://h:3", "h", "SSL://h:3", 3, false, true},
        {"SASL_SSL://[fe80::1%eth0]:4", "fe80::1%eth0", "SASL_SSL://[fe80::1%eth0]:4", 4, true,
            true},
    };

    for (size_t i = 0; i < sizeof examples / sizeof examples[0]; i++) {
        struct endpoint spec;
        char text[ENDPOINT_TEXT_BYTES];
        CU_ASSERT_EQUAL_FATAL(endpoint_parse(examples[i].word, strlen(examples[i].word), &spec), 0);
        CU_ASSERT_STRING_EQUAL(spec.host, examples[i].host);
        CU_ASSERT_EQUAL(spec.port, examples[i].port);
        CU_ASSERT_EQUAL(spec.sasl, examples[i].sasl);
        CU_ASSERT_EQUAL(spec.tls, examples[i].tls);

        endpoint_format(&spec, text);
        CU_ASSERT_STRING_EQUAL(text, examples[i].text);
    }
}

static void
test_rejects(void)
{
    static const char *const args[] = {"", "localhost", "h:", ":", "h:65536", "h:123456", "h:-1",
        "h:1x", "HTTP://h:1", "://h:1", "PLAINTEXT:/h:1", "a b:1", "::1:9092", "a/b:1", "[h:1",
        "192.0.2.300:1", "0:1", "0x0:1", "127.1:1", "[::g]:1", "224.0.0.1:1", "255.255.255.255:1",
        "[ff02::1]:1", "[fe80::1]:1", "[fe80::1%]:1"};
    struct endpoint spec;

    for (size_t i = 0; i < sizeof args / sizeof args[0]; i++) {
        CU_ASSERT_EQUAL(endpoint_parse(args[i], strlen(args[i]), &spec), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "expected [PROTOCOL://]HOST:PORT"));
    }

    char host[ENDPOINT_HOST_BYTES_MAX + 4];
    memset(host, 'a', sizeof host);
    memcpy(host + ENDPOINT_HOST_BYTES_MAX, ":1", 2);
    CU_ASSERT_EQUAL(endpoint_parse(host, ENDPOINT_HOST_BYTES_MAX + 2, &spec), 0);
    memcpy(host + ENDPOINT_HOST_BYTES_MAX, "a:1", 3);
    CU_ASSERT(endpoint_parse(host, ENDPOINT_HOST_BYTES_MAX + 3, &spec) < 0);
}

static void
test_lists(void)
{
    struct endpoint specs[LISTENERS_MAX];
    char many[LISTENERS_MAX * 4 + 4] = "";

    CU_ASSERT_EQUAL(endpoint_parse_list("", specs), 0);
    CU_ASSERT_EQUAL(endpoint_parse_list("a:1,SSL://b:2", specs), 2);
    CU_ASSERT_STRING_EQUAL(specs[1].host, "b");
    CU_ASSERT_TRUE(specs[1].tls);
    CU_ASSERT_EQUAL(endpoint_parse_list("a:1,b", specs), -BUS_ERR_INVALID_CONFIG);

    for (int i = 0; i < LISTENERS_MAX; i++)
        memcpy(many + 4 * i, "a:1,", 4);
    many[4 * LISTENERS_MAX - 1] = '\0';
    CU_ASSERT_EQUAL(endpoint_parse_list(many, specs), LISTENERS_MAX);
    memcpy(many + 4 * LISTENERS_MAX - 1, ",a:1", 5);
    CU_ASSERT_EQUAL(endpoint_parse_list(many, specs), -BUS_ERR_INVALID_CONFIG);
}

static void
test_kinds(void)
{
    static const struct {
        const char *text;
        enum host_kind kind;
    } examples[] = {{":1", HOST_WILDCARD}, {"0.0.0.0:1", HOST_WILDCARD}, {"[::]:1", HOST_WILDCARD},
        {"[0:0::0]:1", HOST_WILDCARD}, {"[::ffff:0.0.0.0]:1", HOST_WILDCARD},
        {"LocalHost:1", HOST_LOOPBACK}, {"127.0.1.1:1", HOST_LOOPBACK}, {"[0::1]:1", HOST_LOOPBACK},
        {"192.0.2.1:1", HOST_UNICAST}, {"[2001:db8::1]:1", HOST_UNICAST},
        {"[fe80::1%eth0]:1", HOST_UNICAST}, {"127.example:1", HOST_NAME}, {"0a:1", HOST_NAME}};

    for (size_t i = 0; i < sizeof examples / sizeof examples[0]; i++) {
        struct endpoint spec;
        enum host_kind kind = examples[i].kind;
        CU_ASSERT_EQUAL_FATAL(endpoint_parse_cluster("setting", examples[i].text, &spec), 0);
        CU_ASSERT_EQUAL(host_classify(spec.host), kind);
        CU_ASSERT_EQUAL(endpoint_is_loopback(spec.host), kind == HOST_LOOPBACK);
        CU_ASSERT_EQUAL(endpoint_check_advertised("setting", &spec),
            kind == HOST_WILDCARD ? -BUS_ERR_INVALID_CONFIG : 0);
    }
}

static void
test_cluster(void)
{
    static const char *const texts[] = {"h", "h:0", "SSL://h:1", "224.0.0.1:1"};
    struct endpoint spec;
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        CU_ASSERT_EQUAL(endpoint_parse_cluster("name", texts[i], &spec), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "name="));
    }
}

static const struct unit_case cases[] = {
    {"protocol, host and port are parsed", test_accepts},
    {"invalid endpoints are rejected", test_rejects},
    {"lists of endpoints are parsed", test_lists},
    {"hosts are classified, and no wildcard is advertised", test_kinds},
    {"an address between brokers has a fixed port and no protocol", test_cluster},
    {NULL, NULL},
};

void
register_endpoint(void)
{
    unit_register("endpoint", cases);
}
