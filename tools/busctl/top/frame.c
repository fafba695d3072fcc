/* SPDX-License-Identifier: Apache-2.0
 * The layout of the `top` screen: header, tables of topics, groups and readers, and help line.
 */
#include "busctl/top/frame.h"

#include "busctl/output/text.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    LINE_BYTES = 1024,
    CELL_BYTES = 32,
    NAME_COLUMNS_MIN = 16, /* other columns are dropped to keep this width */
    CELLS_MAX = 8,
    TOPIC_COLUMNS = 24, /* in the table of readers */
    LEADERS_COLUMNS = 9,
    CLUSTER_COLUMNS = 2, /* the last topic columns, which a single broker does not show */
};

/* ---- Lines ----------------------------------------------------------------------------------- */

static bool
is_full(const struct top_frame *frame, const struct top_frame_input *input)
{
    return input->height <= 0 || frame->count >= (size_t)input->height;
}

/** Returns the length in bytes of the first `columns` characters of `text`. */
static size_t
bytes_for_columns(const char *text, int columns)
{
    size_t at = 0;
    for (int seen = 0; text[at]; at++)
        if (((unsigned char)text[at] & 0xc0) != 0x80 && seen++ == columns)
            break;
    return at;
}

/** Adds a line unless the window is full. Returns false if memory runs out. */
static bool
add_line(struct top_frame *frame, const struct top_frame_input *input, enum top_style style,
    const char *text)
{
    if (is_full(frame, input))
        return true;
    struct top_line *line = &frame->lines[frame->count];
    line->style = style;
    line->text = strndup(text, bytes_for_columns(text, input->width > 0 ? input->width : 0));
    frame->count += line->text != NULL;
    return line->text != NULL;
}

static bool __attribute__((format(printf, 4, 5))) add_linef(struct top_frame *frame,
    const struct top_frame_input *input, enum top_style style, const char *format, ...)
{
    char text[LINE_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    return add_line(frame, input, style, text);
}

/* ---- Numbers --------------------------------------------------------------------------------- */

/** Formats a rate as "0.5", "12" or "1234567", or "-" if it is unknown. */
static void
rate_text(double rate, char text[CELL_BYTES])
{
    if (rate < 0)
        snprintf(text, CELL_BYTES, "-");
    else
        snprintf(text, CELL_BYTES, rate > 0 && rate < 9.95 ? "%.1f" : "%.0f", rate);
}

static void
size_text(double bytes, char text[CELL_BYTES])
{
    text_size(bytes, text);
}

static void
count_text(int64_t count, char text[CELL_BYTES])
{
    snprintf(text, CELL_BYTES, count < 0 ? "-" : "%lld", (long long)count);
}

/** busd dates records about once a second, so a smaller age says nothing. */
static void
age_text(int64_t age_ms, char text[CELL_BYTES])
{
    if (age_ms >= 2000)
        text_span(age_ms, text);
    else
        snprintf(text, CELL_BYTES, "%s", age_ms < 0 ? "-" : "now");
}

/* ---- Tables ---------------------------------------------------------------------------------- */

struct column {
    const char *title;
    int width;
    int rank; /* in a narrow window, the highest rank is dropped first */
    bool left;
};

struct top_table {
    const char *title; /* of the name column */
    const char *none;  /* shown if there are no rows */
    const char *more;  /* the noun in "3 more topics" */
    const struct column *columns;
    size_t column_count;
    size_t rows;
    /** Fills the cells of a row and returns its name. */
    const char *(*fill)(const struct top_frame_input *, size_t row, char cells[][CELL_BYTES]);
};

static const struct column topic_columns[] = {
    {"PARTITIONS", 10, 5, false},
    {"RECORDS", 12, 4, false},
    {"SIZE", 10, 3, false},
    {"NEWEST", 8, 3, false},
    {"RECORDS/S", 10, 1, false},
    {"BYTES/S", 10, 2, false},
    {"ISR", 3, 1, false},
    {"LEADERS", LEADERS_COLUMNS, 6, true},
};

static const struct column group_columns[] = {
    {"STATE", 19, 5, true},
    {"MEMBERS", 7, 4, false},
    {"PARTITIONS", 10, 3, false},
    {"LAG", 12, 1, false},
    {"RECORDS/S", 10, 2, false},
};

static const struct column reader_columns[] = {
    {"TOPIC", TOPIC_COLUMNS, 2, true},
    {"PID", 7, 3, false},
    {"LAG", 12, 1, false},
};

static const char *
fill_topic(const struct top_frame_input *input, size_t row, char cells[][CELL_BYTES])
{
    const struct top_topic_row *topic = &input->view->topics[row];
    count_text((int64_t)topic->partitions, cells[0]);
    count_text(topic->records, cells[1]);
    size_text((double)topic->bytes, cells[2]);
    age_text(topic->newest_age_ms, cells[3]);
    rate_text(topic->records_per_s, cells[4]);
    size_text(topic->bytes_per_s, cells[5]);
    if (input->cluster) {
        const struct replica_summary *replicas = topic->replicas;
        snprintf(cells[6], CELL_BYTES, "%d/%d", replicas->smallest_isr, replicas->factor);
        text_integers(replicas->leaders, replicas->leader_count, cells[7], LEADERS_COLUMNS + 1);
    }
    return topic->name;
}

static const char *
fill_group(const struct top_frame_input *input, size_t row, char cells[][CELL_BYTES])
{
    const struct top_group_row *group = &input->view->groups[row];
    snprintf(cells[0], CELL_BYTES, "%s", group->state);
    count_text(group->members, cells[1]);
    count_text((int64_t)group->partitions, cells[2]);
    count_text(group->lag, cells[3]);
    rate_text(group->records_per_s, cells[4]);
    return group->name;
}

/** Chooses the columns that fit next to the name. Returns the width left for the name. */
static int
choose_columns(const struct top_table *table, int width, bool shown[CELLS_MAX])
{
    int needed = 0;
    for (size_t i = 0; i < table->column_count; i++) {
        shown[i] = true;
        needed += 1 + table->columns[i].width;
    }

    for (int rank = (int)table->column_count; width - needed < NAME_COLUMNS_MIN && rank > 0; rank--)
        for (size_t i = 0; i < table->column_count; i++)
            if (table->columns[i].rank == rank) {
                shown[i] = false;
                needed -= 1 + table->columns[i].width;
            }
    return width - needed;
}

/**
 * Writes a name in exactly `columns` columns, and returns its bytes. Long names tend to differ at
 * their end, as "orders" and "orders.dead" do, so the middle is omitted.
 */
static int
format_name(const char *name, int columns, char text[LINE_BYTES])
{
    static const char mark[] = "...";
    int length = (int)text_columns(name);
    if (length <= columns)
        return snprintf(text, LINE_BYTES, "%s%*s", name, columns - length, "");

    int kept = columns - (int)strlen(mark);
    if (kept <= 0)
        return snprintf(text, LINE_BYTES, "%.*s", columns, mark);

    int head_bytes = (int)bytes_for_columns(name, kept - kept / 2);
    const char *tail = name + bytes_for_columns(name, length - kept / 2);
    return snprintf(text, LINE_BYTES, "%.*s%s%s", head_bytes, name, mark, tail);
}

static const char *
fill_reader(const struct top_frame_input *input, size_t row, char cells[][CELL_BYTES])
{
    const struct top_reader *reader = &input->readers[row];
    char topic[LINE_BYTES];
    format_name(reader->topic, TOPIC_COLUMNS, topic);

    snprintf(cells[0], CELL_BYTES, "%.*s", TOPIC_COLUMNS, topic);
    count_text(reader->pid, cells[1]);
    count_text(reader->lag, cells[2]);
    return reader->client_id;
}

static bool
add_row(struct top_frame *frame, const struct top_frame_input *input, const struct top_table *table,
    const char *name, char cells[][CELL_BYTES], bool is_title)
{
    char text[LINE_BYTES];
    bool shown[CELLS_MAX];
    /* A character may take four bytes, and the line must fit in `text`. */
    int width = input->width < LINE_BYTES / 4 ? input->width : LINE_BYTES / 4;
    int name_columns = choose_columns(table, width, shown);
    name_columns = name_columns > 0 ? name_columns : 0;

    int at = format_name(name, name_columns, text);
    for (size_t i = 0; i < table->column_count && at < LINE_BYTES; i++) {
        const struct column *column = &table->columns[i];
        if (shown[i])
            at += snprintf(text + at, sizeof text - (size_t)at, column->left ? " %-*s" : " %*s",
                column->width, is_title ? column->title : cells[i]);
    }
    return add_line(frame, input, is_title ? TOP_TITLE : TOP_PLAIN, text);
}

/** Adds a row with its name escaped, because clients can choose arbitrary names. */
static bool
add_named_row(struct top_frame *frame, const struct top_frame_input *input,
    const struct top_table *table, size_t row)
{
    char cells[CELLS_MAX][CELL_BYTES];
    const char *name = table->fill(input, row, cells);
    char *visible = text_visible(name, strlen(name));
    bool done = visible && add_row(frame, input, table, visible, cells, false);
    free(visible);
    return done;
}

/** Adds a table of at most `lines` lines, including its header and the "more" line. */
static bool
add_table(struct top_frame *frame, const struct top_frame_input *input,
    const struct top_table *table, size_t lines, size_t first)
{
    if (lines == 0)
        return true;

    bool good = add_row(frame, input, table, table->title, NULL, true);
    /* If the rows do not all fit, the last line says how many more there are. */
    size_t available = lines - 1, remaining = table->rows - first;
    size_t rows = remaining;
    if (remaining > available)
        rows = available > 0 ? available - 1 : 0;

    if (table->rows == 0 && available > 0)
        return good && add_linef(frame, input, TOP_PLAIN, "%s", table->none);

    for (size_t i = 0; i < rows && good; i++)
        good = add_named_row(frame, input, table, first + i);
    if (good && remaining > rows && available > 0)
        good = add_linef(frame, input, TOP_PLAIN, "... %zu more %s", remaining - rows, table->more);
    return good;
}

/* ---- Frame ----------------------------------------------------------------------------------- */

static bool
add_cluster_line(struct top_frame *frame, const struct top_frame_input *input)
{
    const struct bus_cluster_state *cluster = input->cluster;
    char controller[CELL_BYTES] = "none";
    if (cluster->controller >= 0)
        count_text(cluster->controller, controller);
    bool is_healthy = cluster->controller >= 0 && cluster->under_replicated_partitions == 0 &&
                      cluster->offline_partitions == 0;
    return add_linef(frame, input, is_healthy ? TOP_PLAIN : TOP_ALERT,
        "brokers %d (this is %d), controller %s, under-replicated partitions %d, offline %d",
        cluster->brokers, cluster->node_id, controller, cluster->under_replicated_partitions,
        cluster->offline_partitions);
}

/** Shows the most severe problem. busd has removed any control characters from its text. */
static bool
add_health_line(struct top_frame *frame, const struct top_frame_input *input)
{
    struct bus_problem first;
    size_t count = bus_health_count(input->health);
    if (bus_health_get(input->health, 0, &first) < 0)
        return add_line(frame, input, TOP_PLAIN, "health: OK");
    return add_linef(frame, input, TOP_ALERT, "health: %zu %s: %s", count,
        count == 1 ? "problem" : "problems, among them", first.message);
}

static bool
add_header(struct top_frame *frame, const struct top_frame_input *input)
{
    const struct top_view *view = input->view;
    const struct bus_status *status = input->status;
    char time[TEXT_TIME_BYTES], span[TEXT_SPAN_BYTES], rate[CELL_BYTES];
    char memory[TEXT_SIZE_BYTES], disk[TEXT_SIZE_BYTES], size[TEXT_SIZE_BYTES];
    char byte_rate[TEXT_SIZE_BYTES];
    text_time(input->time_ms, time);
    /* Extract the time of day from "2026-08-01T14:00:05…". */
    const char *clock = strlen(time) > 19 ? time + 11 : time;
    text_span(status->uptime_ms, span);
    text_size((double)status->memory_bytes, memory);
    text_size((double)input->disk_bytes, disk);
    text_size((double)view->bytes, size);
    text_size(view->bytes_per_s, byte_rate);
    rate_text(view->records_per_s, rate);

    bool good =
        input->error
            ? add_linef(frame, input, TOP_ALERT, "no update since %.8s: %s", clock, input->error)
            : add_linef(frame, input, TOP_STRONG, "%.8s  busd %s, up %s, memory %s, %s", clock,
                  status->version, span, memory, status->data_dir);
    good =
        good && add_linef(frame, input, TOP_PLAIN,
                    "disk %s free, topics %zu, partitions %d (open %d), groups %zu, connections %d",
                    disk, view->topic_count, status->partitions, status->open_partitions,
                    view->group_count, status->connections);
    good = good && (!input->cluster || add_cluster_line(frame, input));
    good = good && (!input->health || add_health_line(frame, input));
    return good && add_linef(frame, input, TOP_PLAIN, "total: %s records/s, %s/s, %s, lag %lld",
                       rate, byte_rate, size, (long long)view->lag);
}

/** Returns the lines that a table below another needs: an empty one, its header and its rows. */
static size_t
needed_below(const struct top_table *table)
{
    return table->rows > 0 ? 2 + table->rows : 0;
}

/**
 * Returns how many of the `available` lines a lower table gets: up to a third, or more if the
 * tables above it, which need `above`, leave them.
 */
static size_t
lines_below(const struct top_table *table, size_t above, size_t available)
{
    size_t needed = needed_below(table), third = available / 3;
    size_t spare = above < available ? available - above : 0;
    size_t max = third > spare ? third : spare;
    if (max < 3) /* no row would fit */
        return 0;
    return needed < max ? needed : max;
}

/** Returns the largest scroll position at which the last rows still fill the window. */
static size_t
scroll_max(const struct top_table *table, size_t lines)
{
    size_t rows = lines > 1 ? lines - 1 : 0;
    return table->rows > rows ? table->rows - rows : 0;
}

static bool
add_first_table(struct top_frame *frame, const struct top_frame_input *input,
    const struct top_table *table, size_t lines)
{
    size_t max = scroll_max(table, lines);
    frame->scroll = input->scroll < max ? input->scroll : max;
    return add_table(frame, input, table, lines, frame->scroll);
}

static bool
add_table_below(struct top_frame *frame, const struct top_frame_input *input,
    const struct top_table *table, size_t lines)
{
    if (lines == 0)
        return true;
    return add_line(frame, input, TOP_PLAIN, "") && add_table(frame, input, table, lines - 1, 0);
}

static bool
add_tables(struct top_frame *frame, const struct top_frame_input *input, size_t available)
{
    const struct top_table topics = {"TOPIC", "no topics yet", "topics", topic_columns,
        sizeof topic_columns / sizeof topic_columns[0] - (input->cluster ? 0 : CLUSTER_COLUMNS),
        input->view->topic_count, fill_topic};
    const struct top_table groups = {"GROUP", "no consumer groups", "groups", group_columns,
        sizeof group_columns / sizeof group_columns[0], input->view->group_count, fill_group};
    const struct top_table readers = {"READER", "no readers", "readers", reader_columns,
        sizeof reader_columns / sizeof reader_columns[0], input->reader_count, fill_reader};

    const struct top_table *const alone[TOP_SHOW_COUNT] = {
        [TOP_SHOW_TOPICS] = &topics, [TOP_SHOW_GROUPS] = &groups, [TOP_SHOW_READERS] = &readers};
    if (input->show != TOP_SHOW_ALL)
        return add_first_table(frame, input, alone[input->show], available);

    size_t topics_need = 1 + (topics.rows > 0 ? topics.rows : 1);
    size_t reader_lines = lines_below(&readers, topics_need + needed_below(&groups), available);
    size_t group_lines = lines_below(&groups, topics_need, available - reader_lines);
    return add_first_table(frame, input, &topics, available - reader_lines - group_lines) &&
           add_table_below(frame, input, &groups, group_lines) &&
           add_table_below(frame, input, &readers, reader_lines);
}

bool
top_frame_init(struct top_frame *frame, const struct top_frame_input *input)
{
    *frame = (struct top_frame){0};
    size_t height = input->height > 0 ? (size_t)input->height : 0;
    frame->lines = calloc(height + 1, sizeof *frame->lines);
    if (!frame->lines || !add_header(frame, input))
        return false;

    /* An empty line and the tables go between the header and the help line. */
    size_t used = frame->count + 2;
    if (height > used && !add_line(frame, input, TOP_PLAIN, ""))
        return false;
    if (height > used && !add_tables(frame, input, height - used))
        return false;

    /* Fill the window, so that the help is on its last line. */
    while (frame->count + 1 < height)
        if (!add_line(frame, input, TOP_PLAIN, ""))
            return false;
    return add_line(frame, input, TOP_STRONG, input->help);
}

void
top_frame_fini(struct top_frame *frame)
{
    for (size_t i = 0; i < frame->count; i++)
        free(frame->lines[i].text);
    free(frame->lines);
    *frame = (struct top_frame){0};
}
