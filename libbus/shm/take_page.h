/* SPDX-License-Identifier: Apache-2.0
 * The take page, through which the local servers of a service take new requests without busd.
 *
 * The *cursor* has the first offset that no server has taken, and the seat of the last taker. Each
 * server has a *row* of *seats*, and a seat has the offset of one running request:
 *
 *     free -> wanted     the server is about to move the cursor past that offset
 *     wanted -> won      it has moved the cursor
 *     won -> free        the server accepts the request, or busd turns the seat into a lock
 *
 * busd takes an offset below the cursor for accepted unless a seat has won it. But a server can die
 * between moving the cursor and marking its seat. The cursor therefore names that seat, and every
 * process marks it before it moves the cursor on or reads the seats. No process waits for another.
 *
 * Any server can write anything to the page, so callers validate the offsets that they read. The
 * design is in docs/design/take-page.md, and the memory orders are tested in tests/model/litmus.
 *
 * Thread: any. No function blocks.
 */
#ifndef SHM_TAKE_PAGE_H
#define SHM_TAKE_PAGE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    TAKE_ROWS = 64, /* row 0 stands for busd, and its seats are unused */
    TAKE_ROW_SEATS = 32,
    TAKE_SEATS = TAKE_ROWS * TAKE_ROW_SEATS,
    /* From its lowest bit, the cursor has a seat, this flag and an offset. */
    TAKE_CLOSED = TAKE_SEATS,
    TAKE_OFFSET_SHIFT = 12,
};

/** The highest offset that fits in the cursor. */
#define TAKE_OFFSET_MAX ((int64_t)(UINT64_MAX >> TAKE_OFFSET_SHIFT))

/** The layout belongs to the field MayTake of ShareFetch. Another layout needs another field. */
struct take_page {
    _Atomic uint64_t cursor;
    _Atomic int64_t expires_ms; /* CLOCK_MONOTONIC; busd keeps it in the future */

    /* The idle servers, with a bit for each row; see take_page_begin_wait(). */
    _Atomic uint64_t watching, standing_by;
    _Atomic uint32_t wake_words[TAKE_ROWS]; /* futexes */

    _Alignas(64) _Atomic uint64_t seats[TAKE_SEATS];
};

/**
 * Creates a page whose cursor is at `offset`, and maps it in `*page`. It counts as expired. Returns
 * a descriptor that the caller owns, or a system error. Only busd calls it.
 */
int take_page_create(int64_t offset, struct take_page **page);

/**
 * Maps the page of a borrowed descriptor. A forked child does not inherit the mapping. Returns 0,
 * CORRUPT_MESSAGE or a system error.
 */
int take_page_map(int fd, struct take_page **page);

/** Unmaps a page. */
void take_page_unmap(struct take_page *page);

/* ---- taking ---------------------------------------------------------------------------------- */

/** Returns the cursor. */
static inline uint64_t
take_page_cursor(const struct take_page *page)
{
    /* Acquire: pairs with take_page_advance(), so the seats of all earlier takers are visible. */
    return atomic_load_explicit(&page->cursor, memory_order_acquire);
}

/** Returns the first offset that was not taken when `cursor` was read. */
static inline int64_t
take_cursor_offset(uint64_t cursor)
{
    return (int64_t)(cursor >> TAKE_OFFSET_SHIFT);
}

/** Marks the seat that `cursor` names as won. The seats then show all running requests below it. */
void take_page_mark_winner(struct take_page *page, uint64_t cursor);

/**
 * Moves an open cursor to the offset `end`, on behalf of `seat`, which is 0 for busd. Returns false
 * if the page no longer has the value `cursor`.
 */
bool take_page_advance(struct take_page *page, uint64_t cursor, int64_t end, unsigned seat);

/** Takes the offset of an open cursor into a free seat. Returns like take_page_advance(). */
bool take_page_take(struct take_page *page, uint64_t cursor, unsigned seat);

/** Returns the offset that a seat has won, or -1. */
int64_t take_page_seat_offset(const struct take_page *page, unsigned seat);

/**
 * Frees a seat that has won `offset`. A server does so to accept the request, and busd to lock it.
 * Returns true for only one of them.
 */
bool take_page_free_seat(struct take_page *page, unsigned seat, int64_t offset);

/** Makes every later take fail. Returns the final cursor. */
uint64_t take_page_close(struct take_page *page);

/* ---- waiting --------------------------------------------------------------------------------- */

/**
 * Registers an idle server, which must have read its wake word before, and then sleeps on that.
 * Returns true if it must also sleep on the log. An append wakes all that do, so only two servers
 * *watch* the log, and the others *stand by*. The call may be repeated.
 */
bool take_page_begin_wait(struct take_page *page, unsigned row);

/** Ends the registration. Wakes a server that stands by if none watches the log any more. */
void take_page_end_wait(struct take_page *page, unsigned row);

/** Ends the registrations of all idle servers, and wakes them. */
void take_page_wake_all(struct take_page *page);

#endif
