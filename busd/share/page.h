/* SPDX-License-Identifier: Apache-2.0
 * The leader's side of a take page (shm/take_page.h).
 *
 * While a share-partition has a page, its state lags behind: servers have taken offsets from `next`
 * on. To *absorb* the page is to catch up. A running request becomes an ordinary lock, and the
 * other taken offsets are finished. Code that reads the state from `next` on must absorb the page
 * first. Code that moves `next` itself, or that ends a session, must close the page first.
 *
 * Thread: event loop. No function blocks, except to open a log.
 */
#ifndef SHARE_PAGE_H
#define SHARE_PAGE_H

#include "share/leader.h"

/* ---- for requests ---------------------------------------------------------------------------- */

/** Returns true if the handle has a row in the current page, and may use it. It may be closed. */
bool share_page_is_usable(const struct share_handle *handle);

/**
 * Gives the handle a row, unless it has one, after share_prepare(). The caller has checked that the
 * client may append directly. Returns the row, and sets `*fd` to a descriptor of the page that the
 * caller owns. Returns 0 if the server must fetch.
 */
int share_page_attach(struct share_handle *handle, int *fd);

/** Returns true if records before the cursor are available, which only a fetch delivers. */
bool share_page_has_repeats(const struct share_handle *handle);

/** Closes all pages, because a client may have lost a right. The others then get new pages. */
void share_pages_close_all(struct share_leaders *leaders);

/* ---- for the leader; each does nothing without a page ---------------------------------------- */

/** Brings the state up to date. Closes a page that is invalid, or that a limit now forbids. */
void share_page_absorb(struct share_leader *l);

/** Ends all taking, brings the state up to date, and frees the page. */
void share_page_close(struct share_leader *l);

/**
 * Prepares an acquisition, directly after the page was absorbed. If no record is available, takes
 * up to `count` offsets below `end` from the page, and makes them available. Lowers the limits in
 * `config` so that the acquisition stays before the cursor, and leaves a lock for each seat.
 */
void share_page_begin_acquire(
    struct share_leader *l, int64_t count, int64_t end, struct share_config *config);

/** Does the periodic work. Returns when to continue, or INT64_MAX. */
int64_t share_page_run(struct share_leader *l);

#endif
