/* SPDX-License-Identifier: Apache-2.0
 * What the builders of all views use: dividing a view into pages, and building JSON values.
 */
#include "console/view.h"

#include "base/clock.h"
#include "base/err.h"

/* ---- pages ----------------------------------------------------------------------------------- */

/** Ends the page before the current item if it is full. A page has at least one item. */
static bool
has_room(struct view *view)
{
    if (view->is_full)
        return false;

    int64_t now_ns = clock_mono_ns();
    if (view->items == 0)
        view->end_ns = now_ns + VIEW_TIME_NS;
    view->is_full = view->items == VIEW_ITEMS_MAX || now_ns > view->end_ns;
    if (view->is_full)
        view_set(view, view->page, "next",
            json_pack("{si si}", "entry", view->entry, "item", view->item));

    view->items++;
    return !view->is_full;
}

bool
view_next_entry(struct view *view)
{
    view->item = 0;
    /* The first entry of a page is not counted. A page that resumes within an entry thus always
     * includes at least one more item. */
    return ++view->entry == view->query->entry ||
           (view->entry > view->query->entry && has_room(view));
}

bool
view_next_item(struct view *view)
{
    bool is_earlier = view->entry == view->query->entry && view->item < view->query->item;
    bool is_taken = !is_earlier && has_room(view);
    view->item++;
    return is_taken;
}

/* ---- values ---------------------------------------------------------------------------------- */

json_t *
view_set(struct view *view, json_t *object, const char *name, json_t *value)
{
    bool is_set = json_object_set_new(object, name, value) == 0;
    view->has_failed |= !is_set;
    return is_set ? value : NULL;
}

json_t *
view_append(struct view *view, json_t *array, json_t *value)
{
    bool is_added = json_array_append_new(array, value) == 0;
    view->has_failed |= !is_added;
    return is_added ? value : NULL;
}

void
view_mark_hidden(struct view *view, json_t *object)
{
    view_set(view, object, "has_hidden", json_true());
}

json_t *
view_integers(const int32_t *values, int32_t count)
{
    json_t *array = json_array();
    for (int32_t i = 0; i < count; i++) {
        if (json_array_append_new(array, json_integer(values[i])) < 0) {
            json_decref(array);
            return NULL;
        }
    }
    return array;
}

json_t *
view_text(const char *text)
{
    json_t *value = text ? json_string(text) : json_null();
    if (value)
        return value;

    struct buf escaped;
    buf_init(&escaped);
    for (const unsigned char *at = (const unsigned char *)text; *at; at++)
        buf_printf(&escaped, *at < 0x80 ? "%c" : "\\x%02x", *at);
    if (!buf_failed(&escaped))
        value = json_stringn((const char *)escaped.data, escaped.length);
    buf_fini(&escaped);
    return value;
}

static int
put_text(const char *text, size_t bytes, void *out)
{
    buf_put(out, text, bytes);
    return buf_failed(out) ? -1 : 0;
}

int
view_dump(const json_t *value, struct buf *out)
{
    return json_dump_callback(value, put_text, out, JSON_COMPACT) < 0 ? err_no_memory() : 0;
}
