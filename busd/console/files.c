/* SPDX-License-Identifier: Apache-2.0
 * The files of the console's page. The assembler includes them from WEB_DIR, and Chart.js from
 * CHART_JS, which configure has found.
 */
#include "console/console.h"
#include "http/request.h"

#include <string.h>

#define JAVASCRIPT "text/javascript; charset=utf-8"

/* X(symbol, path of the URL, file, content type) */
#define FILES(X)                                                                                   \
    X(index_html, "/", WEB_DIR "/index.html", "text/html; charset=utf-8")                          \
    X(console_css, "/console/console.css", WEB_DIR "/console.css", "text/css; charset=utf-8")      \
    X(icon_svg, "/console/icon.svg", WEB_DIR "/icon.svg", "image/svg+xml")                         \
    X(charts_js, "/console/charts.js", WEB_DIR "/charts.js", JAVASCRIPT)                           \
    X(current_js, "/console/current.js", WEB_DIR "/current.js", JAVASCRIPT)                        \
    X(dom_js, "/console/dom.js", WEB_DIR "/dom.js", JAVASCRIPT)                                    \
    X(entries_js, "/console/entries.js", WEB_DIR "/entries.js", JAVASCRIPT)                        \
    X(format_js, "/console/format.js", WEB_DIR "/format.js", JAVASCRIPT)                           \
    X(jobs_js, "/console/jobs.js", WEB_DIR "/jobs.js", JAVASCRIPT)                                 \
    X(kept_js, "/console/kept.js", WEB_DIR "/kept.js", JAVASCRIPT)                                 \
    X(main_js, "/console/main.js", WEB_DIR "/main.js", JAVASCRIPT)                                 \
    X(model_js, "/console/model.js", WEB_DIR "/model.js", JAVASCRIPT)                              \
    X(pages_js, "/console/pages.js", WEB_DIR "/pages.js", JAVASCRIPT)                              \
    X(records_js, "/console/records.js", WEB_DIR "/records.js", JAVASCRIPT)                        \
    X(scan_js, "/console/scan.js", WEB_DIR "/scan.js", JAVASCRIPT)                                 \
    X(values_js, "/console/values.js", WEB_DIR "/values.js", JAVASCRIPT)                           \
    X(chart_min_js, "/console/chart.min.js", CHART_JS, JAVASCRIPT)

/* Defines a string with the contents of the file. */
#define INCLUDE(symbol, path, file, type)                                                          \
    __asm__(".pushsection .rodata\n"                                                               \
            ".globl console_" #symbol "\n"                                                         \
            ".hidden console_" #symbol "\n"                                                        \
            "console_" #symbol ": .incbin \"" file "\"\n"                                          \
            ".byte 0\n"                                                                            \
            ".popsection");                                                                        \
    extern const char console_##symbol[];
FILES(INCLUDE)

static const struct {
    const char *path, *type, *text;
} files[] = {
#define ENTRY(symbol, path, file, type) {path, type, console_##symbol},
    FILES(ENTRY)};

int
console_serve_file(struct http_request *r)
{
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        if (strcmp(r->path, files[i].path) == 0) {
            r->content_type = files[i].type;
            buf_put(&r->body, files[i].text, strlen(files[i].text));
            return HTTP_OK;
        }
    }
    return http_fail(r, HTTP_NOT_FOUND, "the console has no such file");
}
