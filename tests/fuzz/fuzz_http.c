/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for the head of an HTTP request.
 */
#include "base/check.h"
#include "base/err.h"
#include "fuzz/target.h"
#include "http/head.h"

#include <stdlib.h>
#include <string.h>

static void
check_inside(const char *text, const char *bytes, size_t n)
{
    MUST(!text || !text[0] || (text >= bytes && text + strlen(text) < bytes + n));
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    size_t n = size < HTTP_HEAD_BYTES_MAX ? size : HTTP_HEAD_BYTES_MAX;
    if (n == 0)
        return 0;

    char *bytes = malloc(n);
    MUST(bytes);
    memcpy(bytes, data, n);

    struct http_head head;
    int status = http_head_parse(bytes, n, &head);

    /* The next request, or an incomplete one, is parsed later and must be unchanged. */
    MUST(head.bytes <= n && memcmp(bytes + head.bytes, data + head.bytes, n - head.bytes) == 0);

    if (status == HTTP_PENDING) {
        MUST(head.bytes == 0 && n < HTTP_HEAD_BYTES_MAX);
    } else if (status == HTTP_OK) {
        MUST(head.path[0] == '/');
        check_inside(head.path, bytes, head.bytes);
        check_inside(head.host, bytes, head.bytes);
        check_inside(head.authorization, bytes, head.bytes);
        for (int i = 0; i < head.parameter_count; i++) {
            check_inside(head.parameters[i].name, bytes, head.bytes);
            check_inside(head.parameters[i].value, bytes, head.bytes);
        }

        /* The result does not depend on how the bytes arrive. */
        memcpy(bytes, data, n);
        MUST(http_head_parse(bytes, head.bytes - 1, &head) == HTTP_PENDING);
    } else {
        MUST(status >= HTTP_BAD_REQUEST && err_text()[0] != '\0');
    }

    free(bytes);
    return 0;
}
