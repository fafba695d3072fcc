/* SPDX-License-Identifier: Apache-2.0
 * The token with which a broker joins a cluster.
 */
#include "config.h"

#include "transport/token.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/hex.h"
#include "base/programs.h"
#include "base/trusted_path.h"
#include "record/crc32c.h"
#include "text/encoding.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#define PREFIX "shmbus1/"

struct token_tail {
    uint8_t key[PEER_KEY_BYTES];
    uint8_t seed[PEER_SEED_BYTES];
    uint8_t crc[4];
};

static uint32_t
token_crc(const struct join_token *token)
{
    uint32_t crc = crc32c(token->cluster_id, strlen(token->cluster_id));
    crc = crc32c_extend(crc, token->key, sizeof token->key);
    return crc32c_extend(crc, token->seed, sizeof token->seed);
}

void
token_format(const struct join_token *token, char text[TOKEN_TEXT_BYTES])
{
    struct token_tail tail;
    char hex[HEX_BYTES(sizeof tail)];
    memcpy(tail.key, token->key, sizeof tail.key);
    memcpy(tail.seed, token->seed, sizeof tail.seed);
    bytes_put_u32(tail.crc, token_crc(token));
    snprintf(text, TOKEN_TEXT_BYTES, PREFIX "%s:%d/%s/%s", token->host, token->port,
        token->cluster_id, hex_format(hex, &tail, sizeof tail));
}

static bool
parse_fields(const char *text, struct join_token *token)
{
    struct token_tail tail;
    char address[272], hex[HEX_BYTES(sizeof tail)], *end;
    int length = 0;
    _Static_assert(sizeof token->cluster_id == 64 && sizeof hex == 137, "the widths below");
    if (sscanf(text, " " PREFIX "%271[^/]/%63[^/]/%136s %n", address, token->cluster_id, hex,
            &length) != 3 ||
        text[length] != '\0' || !hex_parse((uint8_t *)&tail, hex, sizeof tail))
        return false;

    /* The port follows the last colon, since an IPv6 address has colons of its own. */
    char *colon = strrchr(address, ':');
    if (!colon || colon == address || colon - address > PEER_HOST_BYTES_MAX)
        return false;
    long port = strtol(colon + 1, &end, 10);
    if (*end != '\0' || port < 1 || port > UINT16_MAX)
        return false;

    memcpy(token->host, address, (size_t)(colon - address));
    token->port = (int32_t)port;
    memcpy(token->key, tail.key, sizeof tail.key);
    memcpy(token->seed, tail.seed, sizeof tail.seed);
    return bytes_get_u32(tail.crc) == token_crc(token);
}

int
token_parse(const char *text, struct join_token *token)
{
    *token = (struct join_token){0};
    if (parse_fields(text, token))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "the token is %s: expected the whole line that `" BUSCTL " cluster invite` prints",
        text[strspn(text, " \t\r\n")] == '\0' ? "empty" : "garbled");
}

/** Parses the `size` bytes of a file, which are followed by a NUL. */
static int
parse_file(const char *text, size_t size, struct join_token *token)
{
    int mark = encoding_skip_mark(text, size);
    if (mark < 0 || encoding_check(text, size) < 0)
        return -BUS_ERR_INVALID_CONFIG;
    return token_parse(text + mark, token);
}

int
token_read(const char *path, struct join_token *token)
{
    /* The argument is the token itself. Later messages include the path, and would show the
     * secret. */
    if (strncmp(path, PREFIX, strlen(PREFIX)) == 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "--join takes a file that contains the token, or - for standard input, because other "
            "users can see a command line");

    char text[2 * TOKEN_TEXT_BYTES];
    bool is_stdin = strcmp(path, "-") == 0;
    /* A token that another user has written would hand this broker to that user's cluster. */
    if (!is_stdin && trusted_path_check(path, TRUSTED_FILE) < 0)
        return err_prefix(-BUS_ERR_INVALID_CONFIG, "token file %s", path);

    FILE *file = is_stdin ? stdin : fopen(path, "re");
    if (!file)
        return err_hint(err_sys(errno, "open the token file %s", path),
            "write the output of `" BUSCTL " cluster invite` to it");

    size_t size = fread(text, 1, sizeof text - 1, file);
    text[size] = '\0';
    int rc = ferror(file) ? err_sys(errno, "read") : parse_file(text, size, token);
    if (!is_stdin)
        fclose(file);
    return err_prefix(rc, "%s", is_stdin ? "standard input" : path);
}
