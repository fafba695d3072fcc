/* SPDX-License-Identifier: Apache-2.0
 * The operations on a take page; see take_page.h.
 */
#include "shm/take_page.h"

#include "base/err.h"
#include "process/mapping.h"
#include "shm/wait.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

/* A seat has its state in the lowest two bits, and an offset in the others. */
enum seat_state { SEAT_FREE, SEAT_WANTED, SEAT_WON };
enum { SEAT_STATE_MASK = 3, SEAT_OFFSET_SHIFT = 2 };

/* With a single watcher, each request would have to wake that server's successor first. */
enum { WATCHERS = 2 };

static uint64_t
make_cursor(int64_t offset, unsigned seat)
{
    return (uint64_t)offset << TAKE_OFFSET_SHIFT | seat;
}

static uint64_t
make_seat(int64_t offset, enum seat_state state)
{
    return (uint64_t)offset << SEAT_OFFSET_SHIFT | state;
}

int
take_page_create(int64_t offset, struct take_page **page)
{
    int fd = memfd_create("shmbus-take", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        return err_sys(errno, "cannot create a take page");

    bool is_sealed = fallocate(fd, 0, 0, sizeof **page) == 0 &&
                     fcntl(fd, F_ADD_SEALS, F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL) == 0;
    int rc = is_sealed ? take_page_map(fd, page) : err_sys(errno, "cannot allocate a take page");
    if (rc < 0) {
        close(fd);
        return rc;
    }

    /* Relaxed: no other process has the page yet. */
    atomic_store_explicit(&(*page)->cursor, make_cursor(offset, 0), memory_order_relaxed);
    return fd;
}

int
take_page_map(int fd, struct take_page **page)
{
    /* The mapping is not guarded against SIGBUS, so the file must be one that cannot shrink. */
    struct stat status;
    int seals = fcntl(fd, F_GET_SEALS);
    if (seals < 0 || !(seals & F_SEAL_SHRINK) || fstat(fd, &status) < 0 ||
        status.st_size != sizeof **page)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the descriptor from busd is not a take page");

    void *mapped = mmap_unlocked(NULL, sizeof **page, PROT_READ | PROT_WRITE, MAP_SHARED, fd);
    if (mapped == MAP_FAILED)
        return err_sys(errno, "cannot map a take page");
    (void)madvise(mapped, sizeof **page, MADV_DONTFORK);
    *page = mapped;
    return 0;
}

void
take_page_unmap(struct take_page *page)
{
    munmap(page, sizeof *page);
}

/* ---- taking ---------------------------------------------------------------------------------- */

void
take_page_mark_winner(struct take_page *page, uint64_t cursor)
{
    _Atomic uint64_t *seat = &page->seats[cursor % TAKE_SEATS];
    int64_t offset = take_cursor_offset(cursor) - 1;
    uint64_t wanted = make_seat(offset, SEAT_WANTED);

    /* The winner has almost always marked the seat itself, and the load leaves its cache line
     * alone. A late caller changes nothing, because a seat never wants an offset that it has won
     * before. Relaxed: the next move of the cursor publishes the mark. */
    if (atomic_load_explicit(seat, memory_order_relaxed) == wanted)
        atomic_compare_exchange_strong_explicit(
            seat, &wanted, make_seat(offset, SEAT_WON), memory_order_relaxed, memory_order_relaxed);
}

bool
take_page_advance(struct take_page *page, uint64_t cursor, int64_t end, unsigned seat)
{
    take_page_mark_winner(page, cursor);

    /* Release: pairs with take_page_cursor() and take_page_close(). */
    return atomic_compare_exchange_strong_explicit(
        &page->cursor, &cursor, make_cursor(end, seat), memory_order_release, memory_order_relaxed);
}

bool
take_page_take(struct take_page *page, uint64_t cursor, unsigned seat)
{
    int64_t offset = take_cursor_offset(cursor);

    /* Relaxed: take_page_advance() publishes it. A seat that loses stays wanted, which counts as
     * free, since no cursor names it. */
    atomic_store_explicit(&page->seats[seat], make_seat(offset, SEAT_WANTED), memory_order_relaxed);
    if (!take_page_advance(page, cursor, offset + 1, seat))
        return false;

    take_page_mark_winner(page, make_cursor(offset + 1, seat));
    return true;
}

int64_t
take_page_seat_offset(const struct take_page *page, unsigned seat)
{
    /* Relaxed: busd has read the cursor before, and a server reads only its own seats. */
    uint64_t word = atomic_load_explicit(&page->seats[seat], memory_order_relaxed);
    return (word & SEAT_STATE_MASK) == SEAT_WON ? (int64_t)(word >> SEAT_OFFSET_SHIFT) : -1;
}

bool
take_page_free_seat(struct take_page *page, unsigned seat, int64_t offset)
{
    /* Relaxed: it only decides between the server and busd, and publishes nothing else. */
    uint64_t won = make_seat(offset, SEAT_WON);
    return atomic_compare_exchange_strong_explicit(
        &page->seats[seat], &won, SEAT_FREE, memory_order_relaxed, memory_order_relaxed);
}

uint64_t
take_page_close(struct take_page *page)
{
    /* A server that keeps writing could make a compare-and-swap loop spin, so set the bit without
     * reading the word. Acquire: pairs with take_page_advance(). */
    atomic_fetch_or_explicit(&page->cursor, TAKE_CLOSED, memory_order_acquire);
    return take_page_cursor(page);
}

/* ---- waiting --------------------------------------------------------------------------------- */

/*
 * All accesses to the two sets are seq_cst. A server joins `standing_by` and then reads `watching`,
 * and a watcher leaves `watching` and then reads `standing_by`. At least one of them sees the
 * other, so that no server stands by while the log has no watcher.
 */

bool
take_page_begin_wait(struct take_page *page, unsigned row)
{
    uint64_t own = UINT64_C(1) << row;
    atomic_fetch_or_explicit(&page->standing_by, own, memory_order_seq_cst);
    uint64_t watching = atomic_load_explicit(&page->watching, memory_order_seq_cst);
    if (!(watching & own) && __builtin_popcountll(watching) >= WATCHERS)
        return false;

    /* Several servers may get here at once. That costs only some needless wake-ups. */
    atomic_fetch_or_explicit(&page->watching, own, memory_order_seq_cst);
    atomic_fetch_and_explicit(&page->standing_by, ~own, memory_order_seq_cst);
    return true;
}

void
take_page_end_wait(struct take_page *page, unsigned row)
{
    uint64_t own = UINT64_C(1) << row;
    atomic_fetch_and_explicit(&page->standing_by, ~own, memory_order_seq_cst);
    atomic_fetch_and_explicit(&page->watching, ~own, memory_order_seq_cst);
    if (atomic_load_explicit(&page->watching, memory_order_seq_cst) != 0)
        return;

    /* The successor either watches, or ends its own wait and so wakes the next. */
    uint64_t standing_by = atomic_load_explicit(&page->standing_by, memory_order_seq_cst);
    if (standing_by != 0)
        wait_word_wake(&page->wake_words[__builtin_ctzll(standing_by)]);
}

void
take_page_wake_all(struct take_page *page)
{
    uint64_t idle = atomic_exchange_explicit(&page->watching, 0, memory_order_seq_cst);
    idle |= atomic_exchange_explicit(&page->standing_by, 0, memory_order_seq_cst);
    for (; idle != 0; idle &= idle - 1)
        wait_word_wake(&page->wake_words[__builtin_ctzll(idle)]);
}
