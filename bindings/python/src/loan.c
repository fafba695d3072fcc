/* SPDX-License-Identifier: Apache-2.0
 * The native Loan type. Two of libbus's rules for loans cannot be imposed on Python code.
 *
 * The thread that began a loan must end it, but an object may be passed to another thread or be
 * collected on one. So each loan has a thread of its own, which makes the calls of libbus.
 *
 * The memory must not be touched afterwards, but a memoryview or an array cannot be revoked. So
 * Python gets a second mapping of the loan's pages. When the loan ends, private pages of zeros
 * replace it at the same address.
 *
 * See docs/design/bindings.md.
 */
#include "producer.h"

#include <sys/mman.h>
#include <unistd.h>

/* ---- the thread ------------------------------------------------------------------------------ */

/* What a loan shares with its thread. The semaphores pass the other fields back and forth. */
struct task {
    _Atomic int references;
    sem_t replied; /* posted after bus_loan_begin(), and after the commit or the abort */
    sem_t decided; /* publishes `commits` and `commit_size` */
    struct producer *producer;
    struct bus_topic *topic;
    struct bus_message message; /* its key and headers follow this struct */
    struct bus_loan loan;
    bool commits;
    size_t commit_size;
    int rc;
    char error_text[1024];
    struct bus_delivery delivery;
    struct bus_header headers[];
};

static const void *
copy_to(char **at, const void *bytes, size_t size)
{
    if (!bytes)
        return NULL;
    *at += size;
    return memcpy(*at - size, bytes, size);
}

/* Copies the message, because a signal may end the caller's wait for the thread. */
static struct task *
task_new(const struct bus_message *message)
{
    size_t size = sizeof(struct task) + message->key_size;
    for (size_t i = 0; i < message->header_count; i++)
        size += sizeof(struct bus_header) + strlen(message->headers[i].key) + 1 +
                message->headers[i].value_size;
    struct task *task = calloc(1, size);
    if (!task)
        return (struct task *)PyErr_NoMemory();

    char *at = (char *)&task->headers[message->header_count];
    task->message = *message;
    task->message.key = copy_to(&at, message->key, message->key_size);
    task->message.headers = task->headers;
    for (size_t i = 0; i < message->header_count; i++) {
        const struct bus_header *header = &message->headers[i];
        task->headers[i].key = copy_to(&at, header->key, strlen(header->key) + 1);
        task->headers[i].value = copy_to(&at, header->value, header->value_size);
        task->headers[i].value_size = header->value_size;
    }

    atomic_init(&task->references, 1);
    sem_init(&task->replied, 0, 0);
    sem_init(&task->decided, 0, 0);
    return task;
}

static void
task_release(struct task *task)
{
    /* Acq_rel: pairs with the other owner's call. */
    if (atomic_fetch_sub_explicit(&task->references, 1, memory_order_acq_rel) > 1)
        return;
    sem_destroy(&task->replied);
    sem_destroy(&task->decided);
    free(task);
}

static void
task_reply(struct task *task, int rc)
{
    task->rc = rc;
    snprintf(task->error_text, sizeof task->error_text, "%s", rc < 0 ? bus_error() : "");
    sem_post(&task->replied);
}

/* The loan's thread: begins the loan, waits for end_loan(), and then commits or aborts. */
static void *
task_main(void *argument)
{
    struct task *task = argument;
    int rc = bus_loan_begin(task->topic, &task->message, &task->loan);
    if (rc == 0) {
        task_reply(task, 0);
        while (sem_wait(&task->decided) != 0)
            continue;
        if (task->commits) {
            task->loan.value_size = task->commit_size;
            rc = bus_loan_commit(&task->loan, &task->delivery);
        } else {
            bus_loan_abort(&task->loan);
        }
    }

    producer_leave(task->producer);
    task_reply(task, rc);
    task_release(task);
    return NULL;
}

/* Starts the thread, which takes over the caller's use of the producer. */
static bool
task_start(struct task *task)
{
    /* Relaxed: pthread_create() publishes it. */
    atomic_store_explicit(&task->references, 2, memory_order_relaxed);
    if (thread_start(task_main, task))
        return true;

    atomic_store_explicit(&task->references, 1, memory_order_relaxed);
    producer_leave(task->producer);
    return error_raise(
        BUS_ERR_LIMIT_REACHED, "cannot start a thread for the loan: raise ulimit -u");
}

/* ---- the memory ------------------------------------------------------------------------------ */

/* The exporter of a loan's memoryviews. Like a held value, it is valid for its whole life. */
struct loan_value {
    PyObject ob_base;
    uint8_t *pages; /* a second mapping of the log if `spare` is set, and otherwise private */
    uint8_t *spare; /* untouched private pages, mapped in advance so that the end cannot fail */
    void *origin;   /* where libbus maps `pages`, if their page tables were moved; otherwise NULL */
    size_t mapped_size;
    size_t start, size;      /* of the value in `pages` */
    struct loan_value *next; /* in `shared_values` */
};

/* The values that map the log. */
static struct loan_value *shared_values;

#ifndef MREMAP_DONTUNMAP
#define MREMAP_DONTUNMAP 4
#endif

enum { MOVED_BYTES_MIN = 256 * 1024 };

/*
 * Replaces the second mapping by one that takes over libbus's page tables, so that the pages of a
 * recycled segment cause no faults. Both mappings remain valid. Linux supports this since 5.13.
 */
static void
borrow_page_tables(struct loan_value *self, void *origin)
{
    size_t size = self->mapped_size;
    void *moved = mremap(origin, size, size, MREMAP_MAYMOVE | MREMAP_DONTUNMAP, NULL);
    if (moved == MAP_FAILED)
        return;
    munmap(self->pages, size);
    self->pages = moved;
    self->origin = origin;
}

static void
return_page_tables(struct loan_value *self)
{
    int flags = MREMAP_MAYMOVE | MREMAP_FIXED | MREMAP_DONTUNMAP;
    if (self->origin && mremap(self->pages, self->mapped_size, self->mapped_size, flags,
                            self->origin) == MAP_FAILED)
        Py_FatalError("shmbus: cannot end a loan: raise vm.max_map_count");
}

static struct loan_value *
loan_value_new(const struct bus_loan *loan)
{
    struct loan_value *self = object_new(loan_value_type);
    if (!self)
        return NULL;
    self->start = (uintptr_t)loan->value % (size_t)sysconf(_SC_PAGESIZE);
    self->size = loan->value_size;
    self->mapped_size = self->start + (self->size > 0 ? self->size : 1);

    /* Map private pages first. They become the value itself, or the spare for the loan's end. */
    void *pages =
        mmap(NULL, self->mapped_size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (pages == MAP_FAILED) {
        Py_DECREF(&self->ob_base);
        return (struct loan_value *)PyErr_NoMemory();
    }
    self->pages = pages;

    /* With an old size of 0, mremap() duplicates a shared mapping. It fails if libbus has lent
     * private memory, and the commit then copies the value there. */
    void *origin = (char *)loan->value - self->start;
    void *log = mremap(origin, 0, self->mapped_size, MREMAP_MAYMOVE);
    if (log == MAP_FAILED)
        return self;

    self->spare = pages;
    self->pages = log;
    self->next = shared_values;
    shared_values = self;

    if (self->size >= MOVED_BYTES_MIN)
        borrow_page_tables(self, origin);
#ifdef MADV_POPULATE_WRITE
    madvise(self->pages, self->mapped_size, MADV_POPULATE_WRITE); /* cheaper than single faults */
#endif
    return self;
}

/* Replaces the mapping of the log by the spare pages, in one step. */
static void
loan_value_detach(struct loan_value *self)
{
    struct loan_value **link = &shared_values;
    while (*link != self)
        link = &(*link)->next;
    *link = self->next;

    if (mremap(self->spare, self->mapped_size, self->mapped_size, MREMAP_MAYMOVE | MREMAP_FIXED,
            self->pages) == MAP_FAILED)
        Py_FatalError("shmbus: cannot unmap a loan: raise vm.max_map_count");
    self->spare = NULL;
}

/* The child has not inherited libbus's mappings, nor their duplicates. Its views show zeros. */
void
loans_detach_in_child(void)
{
    while (shared_values)
        loan_value_detach(shared_values);
}

static int
loan_value_getbuffer(struct loan_value *self, struct py_buffer *view, int flags)
{
    return PyBuffer_FillInfo(
        view, &self->ob_base, self->pages + self->start, (Py_ssize_t)self->size, false, flags);
}

/* The pages are private by now: a loan detaches its value before it drops its reference. */
static void
loan_value_dealloc(struct loan_value *self)
{
    if (self->pages)
        munmap(self->pages, self->mapped_size);
    object_free(self);
}

static PyType_Slot value_slots[] = {
    SLOT(Py_tp_new, object_refuse_new),
    SLOT(Py_tp_dealloc, loan_value_dealloc),
    SLOT(SLOT_GETBUFFER, loan_value_getbuffer),
    {0},
};

PyType_Spec loan_value_spec = {
    "shmbus._native.LoanValue", sizeof(struct loan_value), 0, Py_TPFLAGS_DEFAULT, value_slots};

/* ---- loans ----------------------------------------------------------------------------------- */

struct loan {
    PyObject ob_base;
    struct producer *producer; /* a reference; the loan is open while it is the producer's */
    struct task *task;
    struct loan_value *value; /* a reference; NULL until the space is reserved, and after the end */
};

static bool
is_open(const struct loan *self)
{
    return self->producer->loan == self;
}

static bool
check_open(const struct loan *self)
{
    if (!check_not_inherited(self->producer->forks))
        return false;
    if (is_open(self))
        return true;
    return error_raise(BUS_ERR_WRONG_STATE,
        "the loan has ended: it was committed or aborted, or its producer was closed");
}

/* Ends Python's access to the log, and lets the thread commit `size` bytes or abort. */
static void
end_loan(struct loan *self, bool commits, size_t size)
{
    struct loan_value *value = self->value;
    self->producer->loan = NULL;
    self->value = NULL;

    if (value && value->spare) {
        /* Python has written into the log itself. If a fault has occurred, the SIGBUS guard has
         * replaced those pages, and their page tables must not go back to libbus. */
        if (bus_loan_guard(&self->task->loan, NULL, 0) == 0)
            return_page_tables(value);
        loan_value_detach(value);
    } else if (value) {
        /* Python has written into private pages; see loan_value_new(). */
        if (commits)
            memcpy(self->task->loan.value, value->pages + value->start, size);

        /* A view that outlives the loan shows zeros in the case above. Do the same here, so that a
         * program behaves alike however the partition is written. */
        if (madvise(value->pages, value->mapped_size, MADV_DONTNEED) < 0) /* locked memory */
            memset(value->pages, 0, value->mapped_size);
    }
    Py_XDECREF((PyObject *)value);

    /* The loan's thread does not exist in a forked child. */
    if (self->producer->forks != fork_count)
        return;
    self->task->commits = commits;
    self->task->commit_size = size;
    sem_post(&self->task->decided);
}

void
loan_abort(struct loan *loan)
{
    if (is_open(loan))
        end_loan(loan, false, 0);
}

/* Waits for the thread's next reply. Fails if a signal handler raises an exception. */
static bool
await_reply(struct loan *self)
{
    while (!semaphore_wait(&self->task->replied, WAIT_SLICE_MS))
        if (PyErr_CheckSignals() < 0 || !check_not_inherited(self->producer->forks))
            return false;
    return true;
}

static bool
check_reply(const struct loan *self)
{
    return self->task->rc == 0 || error_raise(self->task->rc, self->task->error_text);
}

/* Makes a fault in the second mapping fail the commit, instead of killing the process. */
static bool
guard_value(struct loan *self)
{
    const struct loan_value *value = self->value;
    int rc = value->spare ? bus_loan_guard(&self->task->loan, value->pages, value->mapped_size) : 0;
    return rc == 0 || error_raise(rc, bus_error());
}

static bool
begin_loan(struct loan *self, PyObject *name)
{
    struct producer *producer = self->task->producer = self->producer;

    /* Opening the topic releases the GIL, so another thread may begin a loan meanwhile. */
    for (;;) {
        if (!(self->task->topic = producer_enter_topic(producer, name)))
            return false;
        if (!producer->loan && producer->state == PRODUCER_OPEN)
            break;
        producer_leave(producer);
    }

    if (!task_start(self->task))
        return false;
    producer->loan = self;
    producer->borrower = pthread_self();

    /* During the wait, another thread may close the producer, which aborts this loan. After any
     * other failure, the caller drops the object, and that aborts it. */
    return await_reply(self) && check_open(self) && check_reply(self) &&
           (self->value = loan_value_new(&self->task->loan)) && guard_value(self);
}

PyObject *
producer_loan(struct producer *producer, PyObject *args)
{
    PyObject *name, *key, *timestamp, *headers;
    Py_ssize_t size;
    int partition;
    if (!PyArg_ParseTuple(args, "UnOiOO", &name, &size, &key, &partition, &timestamp, &headers))
        return NULL;
    if (size < 0)
        return PyErr_Format(PyExc_ValueError, "the size of a loan cannot be negative");

    struct loan *self = object_new(loan_type);
    if (!self)
        return NULL;
    self->producer = (struct producer *)new_reference(&producer->ob_base);

    struct outgoing outgoing = {0};
    if (outgoing_init(&outgoing, key, Py_None, partition, timestamp, headers)) {
        outgoing.message.value_size = (size_t)size;
        self->task = task_new(&outgoing.message);
    }
    outgoing_fini(&outgoing);

    if (self->task && begin_loan(self, name))
        return &self->ob_base;
    Py_DECREF(&self->ob_base);
    return NULL;
}

static PyObject *
loan_view(struct loan *self, PyObject *Py_UNUSED(args))
{
    if (!check_open(self))
        return NULL;
    /* Creating the view may run a finalizer that ends the loan. */
    PyObject *value = new_reference(&self->value->ob_base);
    PyObject *view = PyMemoryView_FromObject(value);
    Py_DECREF(value);
    return view;
}

/* commit(size): ends the loan, and does not wait. */
static PyObject *
loan_commit(struct loan *self, PyObject *args)
{
    Py_ssize_t size;
    if (!PyArg_ParseTuple(args, "n", &size) || !check_open(self))
        return NULL;
    if (size < 0 || (size_t)size > self->value->size)
        return PyErr_Format(PyExc_ValueError, "cannot commit %zd bytes of a loan of %zu bytes",
            size, self->value->size);
    end_loan(self, true, (size_t)size);
    return new_reference(Py_None);
}

/* Call it once after commit(). Waits, and returns (partition, offset, timestamp). */
static PyObject *
loan_delivery(struct loan *self, PyObject *Py_UNUSED(args))
{
    if (!await_reply(self) || !check_reply(self))
        return NULL;
    const struct bus_delivery *delivery = &self->task->delivery;
    return Py_BuildValue(
        "iLL", delivery->partition, (long long)delivery->offset, (long long)delivery->timestamp_ms);
}

static PyObject *
loan_abort_method(struct loan *self, PyObject *Py_UNUSED(args))
{
    loan_abort(self);
    return new_reference(Py_None);
}

static void
loan_dealloc(struct loan *self)
{
    loan_abort(self);
    if (self->task)
        task_release(self->task);
    Py_DECREF(&self->producer->ob_base);
    object_free(self);
}

static PyMethodDef methods[] = {
    METHOD("view", loan_view, METH_NOARGS, NULL),
    METHOD("commit", loan_commit, METH_VARARGS, NULL),
    METHOD("delivery", loan_delivery, METH_NOARGS, NULL),
    METHOD("abort", loan_abort_method, METH_NOARGS, NULL),
    {0},
};

static PyType_Slot slots[] = {
    SLOT(Py_tp_new, object_refuse_new),
    SLOT(Py_tp_dealloc, loan_dealloc),
    SLOT(Py_tp_methods, methods),
    {0},
};

PyType_Spec loan_spec = {"shmbus._native.Loan", sizeof(struct loan), 0, Py_TPFLAGS_DEFAULT, slots};
