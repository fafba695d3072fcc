/* SPDX-License-Identifier: Apache-2.0
 * Creation and validation of the control and doorbell pages.
 */
#include "shm/control.h"

#include "base/err.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

/*
 * Creates a one-page object and returns its fd. The caller fills and unmaps *page. An object
 * without a name cannot grow, and also gets `seals`; the kernel seals no other files.
 */
static int
object_create(const char *name, int seals, void **page)
{
    int fd = name ? open(name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600)
                  : memfd_create("shmbus", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        return err_sys(errno, "cannot create a shared-memory object in /dev/shm");

    int rc = 0;
    /* With the default mode of a memfd, a reader could reopen it for writing through /proc. The
     * page is allocated now, because a lack of space would otherwise raise SIGBUS at the first
     * store. */
    if ((!name && fchmod(fd, 0600) < 0) || fallocate(fd, 0, 0, SHM_PAGE_BYTES) < 0 ||
        (!name && fcntl(fd, F_ADD_SEALS, seals | F_SEAL_GROW | F_SEAL_SEAL) < 0)) {
        rc = err_sys(errno, "cannot allocate a shared-memory object in /dev/shm");
    } else {
        *page = mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (*page == MAP_FAILED)
            rc = err_sys(errno, "cannot map a shared-memory object");
    }

    if (rc < 0) {
        if (name)
            unlink(name);
        close(fd);
        return rc;
    }
    return fd;
}

/* The page is not shared yet, so no memory ordering is needed. */
static void
control_init(struct shm_control *control, const struct shm_control_options *options)
{
    control->layout = SHM_LAYOUT_VERSION;
    control->partition = options->partition;
    memcpy(control->topic_id, options->topic_id, SHM_ID_BYTES);
    memcpy(control->boot_id, options->boot_id, SHM_ID_BYTES);
    control->generation = options->generation;

    atomic_init(&control->state, options->offline ? SHM_STATE_OFFLINE : SHM_STATE_OPEN);
    atomic_init(&control->flags, options->flags);
    atomic_init(&control->leader_epoch, options->leader_epoch);
    atomic_init(&control->max_message_bytes, options->max_message_bytes);
    atomic_init(&control->segment_bytes, options->segment_bytes);
    atomic_init(&control->active_seq, options->first_seq);
    atomic_init(&control->durable_offset, options->durable_offset);
    atomic_init(&control->new_directory, options->has_new_directory);
    atomic_init(&control->unfinished_flushes, options->has_unfinished_flush);
    atomic_init(&control->log_start_offset, options->log_start_offset);

    for (int i = 0; i < SHM_SLOTS; i++)
        atomic_init(&control->slots[i].seq, -1);
    control->magic = SHM_CONTROL_MAGIC;
}

int
shm_control_create(const char *name, const struct shm_control_options *options)
{
    void *page;
    int fd = object_create(name, 0, &page);
    if (fd < 0)
        return fd;
    control_init(page, options);
    munmap(page, SHM_PAGE_BYTES);
    return fd;
}

int
shm_control_restore(const char *name, const struct shm_control *saved)
{
    void *page;
    int fd = object_create(name, 0, &page);
    if (fd < 0)
        return fd;
    memcpy(page, saved, sizeof *saved);
    munmap(page, SHM_PAGE_BYTES);
    return fd;
}

int
shm_doorbell_create(void)
{
    void *page;
    int fd = object_create(NULL, F_SEAL_SHRINK, &page);
    if (fd < 0)
        return fd;
    ((struct shm_doorbell *)page)->magic = SHM_DOORBELL_MAGIC;
    munmap(page, SHM_PAGE_BYTES);
    return fd;
}

int
shm_object_open(const char *name, bool writable)
{
    int fd = open(name, (writable ? O_RDWR : O_RDONLY) | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        return SHM_OBJECT_NONE;
    if (fd < 0)
        return err_sys(errno, "open shared memory object %s", name);

    struct stat status;
    int rc = 0;
    /* The owner of an object can always open it for writing, so accept only this user's objects. */
    if (fstat(fd, &status) < 0)
        rc = err_sys(errno, "stat shared memory object %s", name);
    else if (status.st_uid != geteuid())
        rc = err_set(BUS_ERR_PERMISSION,
            "shared memory object %s belongs to another user (uid %lu): remove it", name,
            (unsigned long)status.st_uid);

    if (rc == 0)
        return fd;
    close(fd);
    return rc;
}

int
shm_object_unlink(const char *name)
{
    if (unlink(name) < 0 && errno != ENOENT)
        return err_sys(errno, "remove shared memory object %s", name);
    return 0;
}

int
shm_control_check(const struct shm_control *control, const uint8_t *topic_id, int32_t partition)
{
    if (control->magic != SHM_CONTROL_MAGIC)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the control page has a bad magic number");
    if (control->layout != SHM_LAYOUT_VERSION)
        return err_set(BUS_ERR_LAYOUT_VERSION,
            "the control page has layout version %u, but this version of shmbus uses %d",
            control->layout, SHM_LAYOUT_VERSION);
    if (topic_id && memcmp(control->topic_id, topic_id, SHM_ID_BYTES) != 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the control page belongs to another topic");
    if (partition >= 0 && control->partition != partition)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the control page belongs to another partition");
    return 0;
}

static int
hex_digit(char c)
{
    if (isdigit((unsigned char)c))
        return c - '0';
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

int
shm_boot_id(uint8_t boot_id[SHM_ID_BYTES])
{
    static const char path[] = "/proc/sys/kernel/random/boot_id";
    char text[64] = {0};
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return err_sys(errno, "open %s", path);
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);

    int digits = 0;
    for (ssize_t i = 0; i < length && digits < 2 * SHM_ID_BYTES; i++) {
        int digit = hex_digit(text[i]);
        if (digit < 0)
            continue;
        uint8_t *byte = &boot_id[digits / 2];
        *byte = (uint8_t)(digits % 2 ? *byte | digit : digit << 4);
        digits++;
    }

    if (digits < 2 * SHM_ID_BYTES)
        return err_set(BUS_ERR_SYSTEM, "%s does not contain a boot id", path);
    return 0;
}

void
shm_slot_prepare(struct shm_control *control, int64_t seq, int64_t base_offset, uint32_t position,
    uint32_t count, uint32_t limit)
{
    struct shm_slot *slot = &control->slots[seq % SHM_SLOTS];
    /* Readers ignore the other words while `seq` does not match. The fence pairs with the one in
     * shm_slot_read(), and with shm_window_begin(). */
    atomic_store_explicit(&slot->seq, -1, memory_order_relaxed);
    atomic_thread_fence(memory_order_release);

    atomic_store_explicit(&slot->base_offset, base_offset, memory_order_relaxed);
    atomic_store_explicit(&slot->published, SHM_PUBLISHED(position, count), memory_order_relaxed);
    atomic_store_explicit(&slot->limit, limit, memory_order_relaxed);
    /* Release: pairs with the acquire of `seq` in shm_slot_read(). */
    atomic_store_explicit(&slot->seq, seq, memory_order_release);

    /* Seq_cst: pairs with shm_fence() and with shm_go_offline(), which a client may be running
     * after a failed flush. Either that thread seals this slot, or this thread sees its state. */
    atomic_thread_fence(memory_order_seq_cst);
    if (atomic_load_explicit(&control->state, memory_order_seq_cst) != SHM_STATE_OPEN)
        atomic_fetch_or_explicit(&slot->published, SHM_SEALED, memory_order_seq_cst);
}

/* The upper half of the word says to which segment it belongs. */
void
shm_slot_set_file(struct shm_control *control, int64_t seq, int64_t file_id)
{
    uint64_t word = file_id <= UINT32_MAX ? (uint64_t)seq << 32 | (uint64_t)file_id : 0;
    /* Relaxed: shm_slot_prepare() publishes it. */
    atomic_store_explicit(&control->slots[seq % SHM_SLOTS].file, word, memory_order_relaxed);
}

uint32_t
shm_slot_file(const struct shm_control *control, int64_t seq)
{
    /* Relaxed: pairs with shm_slot_set_file(), and publishes no other data. */
    uint64_t word =
        atomic_load_explicit(&control->slots[(uint64_t)seq % SHM_SLOTS].file, memory_order_relaxed);
    return word >> 32 == (uint32_t)seq ? (uint32_t)word : 0;
}
