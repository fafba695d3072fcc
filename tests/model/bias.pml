/* SPDX-License-Identifier: Apache-2.0
 * The biased append lock of an exclusive producer (libbus/shm/lock.h), and how it passes to another
 * writer, to busd's fence, and to a reader that goes to sleep.
 *
 * Memory is x86-TSO. A writer's plain stores wait in its store buffer, which a locked instruction
 * drains. Its unlocked compare-and-exchange is a load and a store: other processors can act between
 * them, but an interrupt cannot. membarrier() returns after a moment at which the writer was
 * between two instructions with an empty buffer. A stop is any long delay, so the search covers it.
 *
 * Writer 2 is foreign: in its own PID namespace, it has the thread id of writer 0. Either of the two
 * may be killed.
 *
 * Broken: NO_REVOKE_BARRIER  a writer revokes the bias without membarrier()
 * Broken: NO_OWNER           a second producer gets the bias while the first may still use it
 * Broken: PLAIN_PUBLISH      the end is published with a store, which overwrites a seal
 * Broken: NO_FIRST_BARRIER   the fence seals without waiting for its state to be seen
 * Broken: NO_SECOND_SEAL     the fence seals only once
 * Broken: NO_SLEEP_BARRIER   a reader sleeps without membarrier()
 * Broken: FOREIGN_NO_TAG     the foreign writer stores its thread id, so its namesake can free it
 * Broken: FOREIGN_ROBUST     it registers the word with the kernel, and can free its namesake's lock
 * Broken: NO_EVICTION        busd does not evict it after it has died in the lock
 */

#define FIRST_APPENDS 2 /* of writer 0, which may be killed; writer 1 appends once */
#define FOREIGN 2       /* that writer, if it runs, makes one of the appends of writer 0 */

/* Addresses of the words that a writer with the bias stores to. */
#define INSIDE 0    /* bias_holder: the writer that is in a biased append, plus 1 */
#define PUBLISHED 1 /* the number of batches, and SEALED */
#define BATCH 2     /* BATCH + n: the writer of batch n, plus 1 */
#define SEALED 8

/* The lock word is 0, a thread id, a thread id with FOREIGN_TAG, or BIAS plus a number; each may
 * have WAITERS. */
#define BIAS 16
#define WAITERS 32
#ifdef FOREIGN_NO_TAG
#define FOREIGN_TAG 0
#else
#define FOREIGN_TAG 64
#endif
#define thread_id(w) (w == 1 -> 2 : 1)
#define lock_value(w) (w == FOREIGN -> FOREIGN_TAG | thread_id(w) : thread_id(w))

byte memory[BATCH + FIRST_APPENDS + 1];
byte lock, owner, grants;
bool fenced, sleeping, woken;

chan buffer[3] = [8] of { byte, byte };
byte newest[2];         /* the last value of PUBLISHED that each writer has stored */
byte buffered[2];       /* how many of those are in its buffer */
bool in_instruction[3];
bool killed[3];
bool evicted;           /* the waiters for the lock go to the next shm generation */
byte acked[FIRST_APPENDS + 1]; /* what each batch must be */

#define is_quiet(w) (!in_instruction[w] && len(buffer[w]) == 0)
#define load_published (buffered[me] > 0 -> newest[me] : memory[PUBLISHED])

inline membarrier()
{
    is_quiet(0);
    is_quiet(1)
}

inline store_published(value)
{
    newest[me] = value;
    buffered[me]++;
    buffer[me] ! PUBLISHED, value
}

inline acknowledge()
{
    assert(acked[end] == 0);
    acked[end] = me + 1
}

inline wake()
{
    if
    :: sleeping -> atomic { is_quiet(me); sleeping = false; woken = true }
    :: else
    fi
}

/* shm_lock_bias() */
inline request_bias()
{
    atomic {
        is_quiet(me);
#ifndef NO_OWNER
        if
        :: owner == 0 || (owner == 1 && killed[0]) -> owner = me + 1
        :: else
        fi
#endif
    }
    atomic {
        if
#ifndef NO_OWNER
        :: owner == me + 1 && lock == 0 ->
#else
        :: lock == 0 ->
#endif
            grants++; bias = BIAS + grants; lock = bias
        :: else
        fi
    }
}

/* shm_append_plain(), between shm_bias_enter() and shm_bias_leave() */
inline append_biased()
{
    if
    :: fenced
    :: else ->
        end = load_published;
        if
        :: end & SEALED
        :: else ->
            buffer[me] ! BATCH + end, me + 1;
#ifdef PLAIN_PUBLISH
            atomic { store_published(end + 1); acknowledge() }
#else
            atomic { seen = load_published; in_instruction[me] = true }
            atomic {
                if
                :: seen == end -> store_published(end + 1); acknowledge()
                :: else -> assert(seen & SEALED); store_published(seen)
                fi;
                in_instruction[me] = false
            }
#endif
        fi
    fi
}

/* shm_lock_append() */
inline take_lock()
{
    do
    :: atomic { is_quiet(me) && lock == 0 -> lock = lock_value(me); break }
    :: atomic { is_quiet(me) && (lock & BIAS) -> lock = lock | WAITERS; seen = lock }
#ifndef NO_REVOKE_BARRIER
        membarrier();
#endif
        memory[INSIDE] == 0 || lock != seen;
        atomic {
            if
            :: lock == seen -> lock = lock_value(me); break
            :: else
            fi
        }
    od
}

/* shm_append() */
inline append_locked()
{
    atomic { /* shm_lock_unbias() */
        is_quiet(me);
        if
        :: bias != 0 && (lock & ~WAITERS) == bias -> lock = 0
        :: else
        fi;
        bias = 0
    }
    take_lock();
    end = memory[PUBLISHED];
    if
    :: fenced || (end & SEALED)
    :: else ->
        memory[BATCH + end] = me + 1;
        atomic {
            if
            :: memory[PUBLISHED] == end -> memory[PUBLISHED] = end + 1; acknowledge()
            :: else -> assert(memory[PUBLISHED] & SEALED)
            fi
        }
    fi;
    lock = 0
}

proctype writer(byte me; byte appends)
{
    byte bias, end, seen;
    {
        do
        :: appends == 0 -> break
        :: else ->
            if
            :: bias == 0 && me != FOREIGN -> request_bias()
            :: true
            fi;
            if
            :: bias != 0 ->
                buffer[me] ! INSIDE, me + 1;
                if
                :: lock == bias -> append_biased(); buffer[me] ! INSIDE, 0
                :: else -> buffer[me] ! INSIDE, 0; append_locked()
                fi
            :: else -> append_locked()
            fi;
            wake();
            atomic { appends--; end = 0; seen = 0 }
        od
    } unless { killed[me] || evicted }
}

proctype store_buffer(byte me)
{
    byte address, value;
end:
    do
    :: d_step {
        buffer[me] ? address, value;
        memory[address] = value;
        buffered[me] = buffered[me] - (address == PUBLISHED);
        address = 0;
        value = 0
    }
    od
}

/* The kernel clears the word that names the dead thread. */
proctype kill()
{
    atomic {
        is_quiet(0);
        killed[0] = true;
        memory[INSIDE] = (memory[INSIDE] == 1 -> 0 : memory[INSIDE]);
        lock = (lock == thread_id(0) -> 0 : lock)
    }
}

byte fenced_end; /* where busd starts the next shm generation */

/* shm_fence() */
proctype fence()
{
    fenced = true;
    if
    :: lock & BIAS ->
#ifndef NO_FIRST_BARRIER
        membarrier();
#endif
#ifndef NO_SECOND_SEAL
        memory[PUBLISHED] = memory[PUBLISHED] | SEALED;
        membarrier()
#endif
    :: else
    fi;
    atomic { memory[PUBLISHED] = memory[PUBLISHED] | SEALED; fenced_end = memory[PUBLISHED] }
}

/* The kernel leaves the word alone, so a dead holder looks like a stopped one, and is evicted. */
proctype kill_foreign()
{
    atomic {
        killed[FOREIGN] = true;
#ifdef FOREIGN_ROBUST
        lock = (lock == thread_id(FOREIGN) -> 0 : lock)
#endif
    }
#ifndef NO_EVICTION
    if
    :: lock == lock_value(FOREIGN) -> atomic { evicted = true; run fence() }
    :: else
    fi
#endif
}

byte read_end = 255; /* what the reader saw before it went to sleep */

/* wait_begin() and the check that follows it */
proctype reader()
{
    sleeping = true;
#ifndef NO_SLEEP_BARRIER
    if
    :: lock & BIAS -> membarrier()
    :: else
    fi;
#endif
    read_end = memory[PUBLISHED]
}

init
{
    byte n;
    atomic {
        run store_buffer(0);
        run store_buffer(1);
        run writer(1, 1);
        if
        :: run writer(0, FIRST_APPENDS);
            if
            :: run kill()
            :: run fence()
            :: run reader()
            fi
        :: run writer(0, FIRST_APPENDS - 1);
            run writer(FOREIGN, 1);
            if
            :: run kill()
            :: run kill_foreign()
            fi
        fi
    }
    timeout; /* a process that is still blocked is an invalid end state */
    d_step {
        for (n : 0 .. FIRST_APPENDS) { /* the log has exactly the acknowledged batches */
            assert(acked[n] == (n < (memory[PUBLISHED] & ~SEALED) -> memory[BATCH + n] : 0))
        }
        assert(!fenced || memory[PUBLISHED] == fenced_end);
        assert(read_end == 255 || read_end == memory[PUBLISHED] || woken)
    }
}
