/* SPDX-License-Identifier: Apache-2.0
 * Conversion of Python arguments to a struct bus_message.
 */
#include "producer.h"

enum { SMALL_BYTES_MAX = 256 * 1024 };

bool
buffer_borrow(PyObject *object, const char *what, struct py_buffer *view)
{
    *view = (struct py_buffer){0};
    if (object == Py_None)
        return true;

    PyObject *exporter =
        PyUnicode_Check(object) ? PyUnicode_AsUTF8String(object) : new_reference(object);
    if (!exporter)
        return false;
    int rc = PyObject_GetBuffer(exporter, view, BUFFER_SIMPLE);
    Py_DECREF(exporter);
    if (rc < 0 && PyErr_ExceptionMatches(PyExc_TypeError))
        PyErr_Format(PyExc_TypeError, "%s must be bytes-like, str or None, not %R", what,
            (PyObject *)Py_TYPE(object));

    if (rc == 0 && !view->buf)
        view->buf = ""; /* to libbus, NULL is not an empty value but a null one */
    return rc == 0;
}

static bool
borrow_headers(struct outgoing *outgoing, PyObject *tuple)
{
    Py_ssize_t count = PyTuple_Size(tuple);
    if (count < 0)
        return false;

    /* The names of the headers point into the tuple's strings, so the tuple must stay alive. */
    outgoing->header_tuple = new_reference(tuple);
    outgoing->headers = calloc((size_t)count + 1, sizeof *outgoing->headers);
    outgoing->header_values = calloc((size_t)count + 1, sizeof *outgoing->header_values);
    if (!outgoing->headers || !outgoing->header_values)
        return PyErr_NoMemory();
    outgoing->message.headers = outgoing->headers;

    for (Py_ssize_t i = 0; i < count; i++) {
        struct bus_header *header = &outgoing->headers[i];
        struct py_buffer *view = &outgoing->header_values[i];
        PyObject *value;
        if (!PyArg_ParseTuple(PyTuple_GetItem(tuple, i), "sO:header", &header->key, &value) ||
            !buffer_borrow(value, "the value of a header", view))
            return false;
        header->value = view->buf;
        header->value_size = (size_t)view->len;
        outgoing->message.header_count++;
    }
    return true;
}

bool
outgoing_init(struct outgoing *outgoing, PyObject *key, PyObject *value, int partition,
    PyObject *timestamp, PyObject *headers)
{
    struct bus_message *message = &outgoing->message;
    if (!buffer_borrow(key, "the key", &outgoing->key) ||
        !buffer_borrow(value, "the value", &outgoing->value))
        return false;
    message->key = outgoing->key.buf;
    message->key_size = (size_t)outgoing->key.len;
    message->value = outgoing->value.buf;
    message->value_size = (size_t)outgoing->value.len;

    message->partition = partition;
    message->has_partition = partition != BUS_PARTITION_ANY;
    message->has_timestamp = timestamp != Py_None;
    if (message->has_timestamp) {
        long long timestamp_ms;
        if (!PyArg_Parse(timestamp, "L", &timestamp_ms))
            return false;
        message->timestamp_ms = timestamp_ms;
    }

    return headers == Py_None || borrow_headers(outgoing, headers);
}

size_t
outgoing_bytes(const struct bus_message *message)
{
    size_t bytes = message->key_size + message->value_size;
    for (size_t i = 0; i < message->header_count; i++)
        bytes += strlen(message->headers[i].key) + message->headers[i].value_size;
    return bytes;
}

bool
outgoing_is_small(const struct bus_message *message)
{
    return outgoing_bytes(message) <= SMALL_BYTES_MAX;
}

void
outgoing_fini(struct outgoing *outgoing)
{
    PyBuffer_Release(&outgoing->key);
    PyBuffer_Release(&outgoing->value);
    for (size_t i = 0; i < outgoing->message.header_count; i++)
        PyBuffer_Release(&outgoing->header_values[i]);
    free(outgoing->header_values);
    free(outgoing->headers);
    Py_XDECREF(outgoing->header_tuple);
}
