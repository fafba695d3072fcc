/* SPDX-License-Identifier: Apache-2.0
 * The take page (libbus/shm/take_page.c and busd/share/page.c), with two servers and busd. Each may
 * stop for good at any step, since the assertions hold in every state. No request has two takers,
 * and busd finishes none that its taker has not accepted.
 *
 * Broken: SERVER_DOES_NOT_MARK (the seat of the previous taker)
 * Broken: BUSD_DOES_NOT_MARK
 * Broken: ACCEPT_WITHOUT_CAS
 */
#define REQUESTS 3
#define FREE 0
#define WANTED(offset) (4 * (offset) + 1)
#define WON(offset) (4 * (offset) + 2)

byte cursor, cursor_seat; /* one word, together with is_closed */
bool is_closed;
byte seats[3]; /* seat 0 stands for busd */

bool is_taken[REQUESTS], is_accepted[REQUESTS], is_locked[REQUESTS];

inline mark_winner(end, seat) {
    d_step {
        if
        :: end > 0 && seats[seat] == WANTED(end - 1) -> seats[seat] = WON(end - 1)
        :: else
        fi
    }
}

inline advance(seat) {
    d_step {
        has_won = !is_closed && cursor == seen && cursor_seat == seen_seat;
        if
        :: has_won -> assert(!is_taken[seen]); is_taken[seen] = true; cursor++; cursor_seat = seat
        :: else
        fi
    }
}

proctype server(byte own) {
    byte seen, seen_seat;
    bool has_won;
end:
    do
    :: d_step { !is_closed && cursor < REQUESTS -> seen = cursor; seen_seat = cursor_seat };
       seats[own] = WANTED(seen);
#ifndef SERVER_DOES_NOT_MARK
       mark_winner(seen, seen_seat);
#endif
       advance(own);
       if
       :: has_won ->
          mark_winner(seen + 1, own);
          d_step {
#ifdef ACCEPT_WITHOUT_CAS
              seats[own] = WON(seen);
#endif
              if
              :: seats[own] == WON(seen) -> seats[own] = FREE; is_accepted[seen] = true
              :: else
              fi;
              assert(is_accepted[seen] != is_locked[seen])
          }
       :: else
       fi
    od
}

/* Reads a seat, and later turns it into a lock unless its server has freed it in between. */
inline lock_seat(seat) {
    word = seats[seat];
    d_step {
        if
        :: word % 4 == 2 && word / 4 < seen && seats[seat] == word ->
           seats[seat] = FREE;
           is_locked[word / 4] = true
        :: else
        fi;
        word = 0
    }
}

proctype busd() {
    byte next, seen, seen_seat, word;
    bool has_won;
    do
    :: is_closed = true
    :: d_step { seen = cursor; seen_seat = cursor_seat };
#ifndef BUSD_DOES_NOT_MARK
       mark_winner(seen, seen_seat);
#endif
       if
       :: seen < REQUESTS -> advance(0) /* for a server that fetches */
       :: has_won = false
       fi;

       lock_seat(1);
       lock_seat(2);
       d_step {
           do
           :: next < seen -> assert(is_accepted[next] != is_locked[next]); next++
           :: else -> break
           od;
           next = next + has_won
       }
    od
}

init {
    atomic { run server(1); run server(2); run busd() }
}
