/* SPDX-License-Identifier: Apache-2.0
 * The administrative calls. Each takes a Connection first, and returns plain tuples and lists.
 * libbus allows them from any thread, and rejects them in a forked child.
 */
#include "native.h"

#include <bus/table.h>

/* Evaluates a call of libbus without the GIL, and stores its result in `rc`. */
#define WITHOUT_GIL(rc, call)                                                                      \
    do {                                                                                           \
        PyThreadState *thread = PyEval_SaveThread();                                               \
        (rc) = (call);                                                                             \
        PyEval_RestoreThread(thread);                                                              \
    } while (0)

/* An "O&" converter from a Connection to its struct bus. The argument tuple keeps it open. */
static int
to_bus(PyObject *object, struct bus **bus)
{
    struct connection *connection;
    if (!PyArg_Parse(object, "O!", connection_type, &connection) ||
        !check_not_inherited(connection->forks))
        return false;
    *bus = connection->bus;
    return true;
}

/* ---- topics and settings --------------------------------------------------------------------- */

/* Converts a tuple of (name, value or None), which owns the strings. The caller frees it. */
static struct bus_setting *
settings_parse(PyObject *tuple, size_t *count)
{
    Py_ssize_t size = PyTuple_Size(tuple);
    if (size < 0)
        return NULL;

    struct bus_setting *settings = calloc((size_t)size + 1, sizeof *settings);
    if (!settings)
        PyErr_NoMemory();
    for (Py_ssize_t i = 0; settings && i < size; i++) {
        if (!PyArg_ParseTuple(
                PyTuple_GetItem(tuple, i), "sz:setting", &settings[i].name, &settings[i].value)) {
            free(settings);
            return NULL;
        }
    }

    *count = (size_t)size;
    return settings;
}

static PyObject *
create_topic(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *topic;
    int partitions, replicas, may_exist, rc;
    PyObject *tuple;
    struct bus_setting *settings;
    size_t count;
    if (!PyArg_ParseTuple(
            args, "O&siiOp", to_bus, &bus, &topic, &partitions, &replicas, &tuple, &may_exist) ||
        !(settings = settings_parse(tuple, &count)))
        return NULL;

    const struct bus_topic_options options = {.partitions = partitions,
        .replication_factor = replicas,
        .settings = settings,
        .setting_count = count,
        .if_not_exists = may_exist};
    WITHOUT_GIL(rc, bus_topic_create(bus, topic, &options));
    free(settings);
    return none_or_error(rc);
}

static PyObject *
ensure_queue(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *queue, *topic;
    int partitions, replicas, rc;
    PyObject *tuple;
    struct bus_setting *settings;
    size_t count;
    if (!PyArg_ParseTuple(
            args, "O&sziiO", to_bus, &bus, &queue, &topic, &partitions, &replicas, &tuple) ||
        !(settings = settings_parse(tuple, &count)))
        return NULL;

    const struct bus_topic_options options = {.partitions = partitions,
        .replication_factor = replicas,
        .settings = settings,
        .setting_count = count};
    WITHOUT_GIL(rc, bus_queue_ensure(bus, queue, topic, &options));
    free(settings);
    return none_or_error(rc);
}

static PyObject *
ensure_table(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *table;
    long long ttl_ms;
    int replicas, rc;
    PyObject *tuple;
    struct bus_setting *settings;
    size_t count;
    if (!PyArg_ParseTuple(args, "O&sLiO", to_bus, &bus, &table, &ttl_ms, &replicas, &tuple) ||
        !(settings = settings_parse(tuple, &count)))
        return NULL;

    const struct bus_topic_options options = {
        .replication_factor = replicas, .settings = settings, .setting_count = count};
    WITHOUT_GIL(rc, bus_table_ensure(bus, table, ttl_ms, &options));
    free(settings);
    return none_or_error(rc);
}

/* Calls a function with one name. */
static PyObject *
call_with_name(PyObject *args, int (*function)(struct bus *, const char *))
{
    struct bus *bus;
    const char *name;
    int rc;
    if (!PyArg_ParseTuple(args, "O&s", to_bus, &bus, &name))
        return NULL;
    WITHOUT_GIL(rc, function(bus, name));
    return none_or_error(rc);
}

/* Calls a function with a topic and a number. */
static PyObject *
call_with_number(PyObject *args, int (*function)(struct bus *, const char *, int32_t))
{
    struct bus *bus;
    const char *topic;
    int number, rc;
    if (!PyArg_ParseTuple(args, "O&si", to_bus, &bus, &topic, &number))
        return NULL;
    WITHOUT_GIL(rc, function(bus, topic, number));
    return none_or_error(rc);
}

static PyObject *
delete_topic(PyObject *Py_UNUSED(module), PyObject *args)
{
    return call_with_name(args, bus_topic_delete);
}

static PyObject *
add_partitions(PyObject *Py_UNUSED(module), PyObject *args)
{
    return call_with_number(args, bus_topic_add_partitions);
}

static PyObject *
compact(PyObject *Py_UNUSED(module), PyObject *args)
{
    return call_with_number(args, bus_topic_compact);
}

static PyObject *
ids_new(const int32_t *ids, int32_t count)
{
    PyObject *list = PyList_New(0);
    for (int32_t i = 0; list && i < count; i++)
        if (!list_append_new(list, PyLong_FromLong(ids[i])))
            Py_CLEAR(list);
    return list;
}

/* Returns a list of (id, leader, replicas, isr). */
static PyObject *
partitions_new(const struct bus_topics *topics, size_t index)
{
    PyObject *list = PyList_New(0);
    struct bus_partition_replicas state;
    for (int32_t i = 0; list && bus_topics_replicas(topics, index, i, &state) == 0; i++)
        if (!list_append_new(list,
                Py_BuildValue("iiNN", i, state.leader, ids_new(state.replicas, state.replica_count),
                    ids_new(state.isr, state.isr_count))))
            Py_CLEAR(list);
    return list;
}

/* Returns a list of (name, partitions), for one topic or for all. */
static PyObject *
fetch_topics(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *topic;
    struct bus_topics *topics;
    int rc;
    if (!PyArg_ParseTuple(args, "O&z", to_bus, &bus, &topic))
        return NULL;

    WITHOUT_GIL(rc, bus_topics_fetch(bus, topic, &topics));
    if (rc < 0)
        return none_or_error(rc);

    PyObject *list = PyList_New(0);
    for (size_t i = 0; list && i < bus_topics_count(topics); i++)
        if (!list_append_new(
                list, Py_BuildValue("sN", bus_topics_name(topics, i), partitions_new(topics, i))))
            Py_CLEAR(list);
    bus_topics_free(&topics);
    return list;
}

/* Returns a list of (name, value), for a topic, or else a group, or else a broker. */
static PyObject *
fetch_settings(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *topic, *group;
    struct bus_settings *settings;
    int node, rc;
    if (!PyArg_ParseTuple(args, "O&zzi", to_bus, &bus, &topic, &group, &node))
        return NULL;

    if (topic)
        WITHOUT_GIL(rc, bus_settings_fetch(bus, topic, &settings));
    else if (group)
        WITHOUT_GIL(rc, bus_group_settings_fetch(bus, group, &settings));
    else
        WITHOUT_GIL(rc, bus_broker_settings_fetch(bus, node, &settings));
    if (rc < 0)
        return none_or_error(rc);

    PyObject *list = PyList_New(0);
    struct bus_setting_state state;
    for (size_t i = 0; list && bus_settings_get(settings, i, &state) == 0; i++)
        if (!list_append_new(list, Py_BuildValue("sN", state.name, text_new(state.value))))
            Py_CLEAR(list);
    bus_settings_free(&settings);
    return list;
}

static PyObject *
alter_settings(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *topic, *group;
    PyObject *tuple;
    struct bus_setting *settings;
    size_t count;
    int node, rc;
    if (!PyArg_ParseTuple(args, "O&zziO", to_bus, &bus, &topic, &group, &node, &tuple) ||
        !(settings = settings_parse(tuple, &count)))
        return NULL;

    if (topic)
        WITHOUT_GIL(rc, bus_topic_alter(bus, topic, settings, count));
    else if (group)
        WITHOUT_GIL(rc, bus_group_settings_alter(bus, group, settings, count));
    else
        WITHOUT_GIL(rc, bus_broker_settings_alter(bus, node, settings, count));

    free(settings);
    return none_or_error(rc);
}

/* ---- offsets --------------------------------------------------------------------------------- */

static PyObject *
find_offset(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *topic;
    int partition, rc;
    long long timestamp_ms;
    int64_t offset;
    if (!PyArg_ParseTuple(args, "O&siL", to_bus, &bus, &topic, &partition, &timestamp_ms))
        return NULL;
    WITHOUT_GIL(rc, bus_offset_find(bus, topic, partition, timestamp_ms, &offset, NULL));
    return rc < 0 ? none_or_error(rc) : PyLong_FromLongLong(offset);
}

static PyObject *
delete_records(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *topic;
    int partition, rc;
    long long offset;
    int64_t start;
    if (!PyArg_ParseTuple(args, "O&siL", to_bus, &bus, &topic, &partition, &offset))
        return NULL;
    WITHOUT_GIL(rc, bus_records_delete(bus, topic, partition, offset, &start));
    return rc < 0 ? none_or_error(rc) : PyLong_FromLongLong(start);
}

/* ---- groups ---------------------------------------------------------------------------------- */

/* Returns a list of (topic, partition). */
static PyObject *
assigned_new(const struct bus_groups *groups, size_t group, size_t member)
{
    PyObject *list = PyList_New(0);
    struct bus_topic_partition at;
    for (size_t i = 0; list && bus_groups_assigned(groups, group, member, i, &at) == 0; i++)
        if (!list_append_new(list, Py_BuildValue("Ni", text_new(at.topic), at.partition)))
            Py_CLEAR(list);
    return list;
}

/* Returns a list of ((member id, instance id, client id, host, type, epoch), assignment). */
static PyObject *
members_new(const struct bus_groups *groups, size_t group)
{
    PyObject *list = PyList_New(0);
    struct bus_member_state member;
    for (size_t i = 0; list && bus_groups_member(groups, group, i, &member) == 0; i++)
        if (!list_append_new(list,
                Py_BuildValue("(NNNNsi)N", text_new(member.member_id), text_new(member.instance_id),
                    text_new(member.client_id), text_new(member.host), member.type, member.epoch,
                    assigned_new(groups, group, i))))
            Py_CLEAR(list);
    return list;
}

/* Returns a list of ((name, type, state, epoch, assignor), members), for one group or for all. */
static PyObject *
fetch_groups(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *group;
    struct bus_groups *groups;
    int rc;
    if (!PyArg_ParseTuple(args, "O&z", to_bus, &bus, &group))
        return NULL;

    WITHOUT_GIL(rc, bus_groups_fetch(bus, group, &groups));
    if (rc < 0)
        return none_or_error(rc);

    PyObject *list = PyList_New(0);
    struct bus_group_state state;
    for (size_t i = 0; list && bus_groups_get(groups, i, &state) == 0; i++)
        if (!list_append_new(list,
                Py_BuildValue("(NsNiN)N", text_new(state.group), state.type, text_new(state.state),
                    state.epoch, text_new(state.protocol), members_new(groups, i))))
            Py_CLEAR(list);
    bus_groups_free(&groups);
    return list;
}

static PyObject *
delete_group(PyObject *Py_UNUSED(module), PyObject *args)
{
    return call_with_name(args, bus_group_delete);
}

static PyObject *
remove_member(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *group, *member;
    int rc;
    if (!PyArg_ParseTuple(args, "O&ss", to_bus, &bus, &group, &member))
        return NULL;
    WITHOUT_GIL(rc, bus_group_remove_member(bus, group, member));
    return none_or_error(rc);
}

/* Returns a list of tuples with the fields of GroupOffset. */
static PyObject *
fetch_commits(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *group;
    struct bus_commits *commits = NULL;
    int rc;
    if (!PyArg_ParseTuple(args, "O&s", to_bus, &bus, &group))
        return NULL;

    WITHOUT_GIL(rc, bus_commits_fetch(bus, &group, 1, &commits));
    PyObject *list = rc < 0 ? none_or_error(rc) : PyList_New(0);
    struct bus_commit_state state;
    for (size_t i = 0; list && bus_commits_get(commits, i, &state) == 0; i++)
        if (!list_append_new(list,
                Py_BuildValue("siLLLiiiLiOL", state.topic, state.partition, (long long)state.offset,
                    (long long)state.end_offset, (long long)state.lag, state.acquired,
                    state.delayed, state.unwritten_letters, (long long)state.oldest_timestamp_ms,
                    state.scheduled, state.has_more_scheduled ? Py_True : Py_False,
                    (long long)state.position)))
            Py_CLEAR(list);
    bus_commits_free(&commits);
    return list;
}

/* change_commits(connection, group, tuple of (topic, partition, offset), delete, live) */
static PyObject *
change_commits(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *group;
    PyObject *tuple;
    int deletes, is_live, rc;
    if (!PyArg_ParseTuple(
            args, "O&sO!pp", to_bus, &bus, &group, &PyTuple_Type, &tuple, &deletes, &is_live))
        return NULL;

    size_t count = (size_t)PyTuple_Size(tuple);
    struct bus_commit_change *changes = calloc(count + 1, sizeof *changes);
    if (!changes)
        return PyErr_NoMemory();
    for (size_t i = 0; i < count; i++) {
        long long offset;
        if (!PyArg_ParseTuple(PyTuple_GetItem(tuple, (Py_ssize_t)i), "siL:TopicPartition",
                &changes[i].topic, &changes[i].partition, &offset)) {
            free(changes);
            return NULL;
        }
        changes[i].offset = offset;
    }

    int (*set)(struct bus *, const char *, struct bus_commit_change *, size_t) =
        is_live ? bus_commits_set_live : bus_commits_set;
    WITHOUT_GIL(rc, (deletes ? bus_commits_delete : set)(bus, group, changes, count));
    free(changes);
    return none_or_error(rc);
}

/* ---- jobs ------------------------------------------------------------------------------------ */

/* Returns a list of (enum bus_job_state, id, the other fields of JobInfo). */
static PyObject *
fetch_jobs(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *queue;
    unsigned states;
    Py_ssize_t limit;
    struct bus_jobs *jobs;
    int rc;
    if (!PyArg_ParseTuple(args, "O&sIn", to_bus, &bus, &queue, &states, &limit))
        return NULL;

    WITHOUT_GIL(rc, bus_jobs_fetch(bus, queue, states, limit < 0 ? 0 : (size_t)limit, &jobs));
    if (rc < 0)
        return none_or_error(rc);

    PyObject *list = PyList_New(0);
    struct bus_job job;
    for (size_t i = 0; list && bus_jobs_get(jobs, i, &job) == 0; i++)
        if (!list_append_new(
                list, Py_BuildValue("iN(NiLiLNNy#n)", (int)job.state, text_new(job.id),
                          text_new(job.topic), job.partition, (long long)job.offset, job.attempts,
                          (long long)job.due_ms, text_new(job.worker), text_new(job.reason),
                          job.value, (Py_ssize_t)job.value_size, (Py_ssize_t)job.full_value_size)))
            Py_CLEAR(list);
    bus_jobs_free(&jobs);
    return list;
}

static PyObject *
cancel_job(PyObject *Py_UNUSED(module), PyObject *args)
{
    struct bus *bus;
    const char *queue, *id;
    int rc;
    if (!PyArg_ParseTuple(args, "O&ss", to_bus, &bus, &queue, &id))
        return NULL;
    WITHOUT_GIL(rc, bus_job_cancel(bus, queue, id));
    return none_or_error(rc);
}

#define FUNCTION(name) METHOD(#name, name, METH_VARARGS, NULL)

PyMethodDef admin_functions[] = {
    FUNCTION(create_topic),
    FUNCTION(ensure_queue),
    FUNCTION(ensure_table),
    FUNCTION(delete_topic),
    FUNCTION(add_partitions),
    FUNCTION(compact),
    FUNCTION(fetch_topics),
    FUNCTION(fetch_settings),
    FUNCTION(alter_settings),
    FUNCTION(find_offset),
    FUNCTION(delete_records),
    FUNCTION(fetch_groups),
    FUNCTION(delete_group),
    FUNCTION(remove_member),
    FUNCTION(fetch_commits),
    FUNCTION(change_commits),
    FUNCTION(fetch_jobs),
    FUNCTION(cancel_job),
    {0},
};
