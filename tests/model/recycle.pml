/* SPDX-License-Identifier: Apache-2.0
 * Pins and the recycling of segment files (libbus/shm/pin.h, busd/storage/segment/file_pool.h).
 *
 * A segment holds one record, which is its number. Each reader asserts that the bytes it reads are
 * the record that it asked for. busd asserts that it never needs more files than the bound and the
 * pins. Readers may stop or die at any step, and spin reports an invalid end state if the writer
 * cannot finish because of them.
 *
 * Each step that involves a pin is a system call or runs under the mutex of the log, so sequential
 * consistency is the right memory model.
 *
 * Broken: CLIENT_PINS      the client pins a descriptor after it has received it
 * Broken: CHECK_FIRST      busd looks for pins before it removes the segment from the log
 * Broken: NO_NAME_CHECK    busctl log does not check the name after it has pinned the file
 * Broken: SENDFILE         a Fetch response leaves references to the pages in the socket
 * Broken: ANY_GENERATION   busd recycles a file that an evicted writer has mapped
 * Broken: FREE_PINNED      busd truncates a retired file without looking for pins
 * Broken: WAIT_FOR_PINS    busd waits for a pinned file instead of replacing it
 */
#define BOUND 3    /* files: a closed segment, the active one and the spare */
#define FILES 6    /* and one for each of two pins, and the one of the evicted writer */
#define SEGMENTS 6
#define NONE 255
#define GARBAGE 254

mtype = {UNUSED, LISTED, RETIRED, ABANDONED};
mtype state[FILES] = UNUSED;
byte content[FILES] = GARBAGE;
byte pins[FILES];
bool recyclable[FILES];
byte file_of[SEGMENTS] = NONE; /* busd's segment table, and the names in the directory */
byte oldest, active_seq, next_seq;
byte published; /* the records of earlier segments can be read */
byte generation;

/* Picks a published segment that is in the log. */
inline pick(seq, file)
{
    published > oldest;
    if
    :: seq = oldest
    :: seq = published - 1
    fi;
    file = file_of[seq]
}

/* Removes the oldest segment from the log. Requires that busd has the mutex or is alone. */
inline retire()
{
    atomic {
        f = file_of[oldest];
        file_of[oldest] = NONE;
        oldest++;
        state[f] = (recyclable[f] -> RETIRED : ABANDONED)
    }
}

active proctype busd()
{
    byte f, spare, used;
    bool was_free;
    do
    :: next_seq == SEGMENTS -> break
    :: next_seq < SEGMENTS && next_seq <= active_seq + 1 ->
        spare = NONE;
        if
        :: next_seq - oldest == BOUND ->
#ifdef CHECK_FIRST
            was_free = pins[file_of[oldest]] == 0;
#endif
            retire();
#ifdef CHECK_FIRST
            spare = (was_free && recyclable[f] -> f : NONE);
#endif
#ifdef WAIT_FOR_PINS
            pins[f] == 0;
#endif
        :: else
        fi;
        /* file_pool_take(), and then file_pool_shrink() */
        for (f : 0 .. FILES - 1) {
            if
            :: state[f] == RETIRED && pins[f] == 0 && spare == NONE -> spare = f
#ifdef FREE_PINNED
            :: state[f] == RETIRED && spare != f && spare != NONE ->
#else
            :: state[f] == RETIRED && pins[f] == 0 && spare != f && spare != NONE ->
#endif
                atomic { content[f] = GARBAGE; state[f] = UNUSED }
            :: else
            fi
        }
        atomic {
            used = 0;
            for (f : 0 .. FILES - 1) {
                /* A new file is another inode, so no stale descriptor or mapping refers to it. */
                spare = (spare == NONE && state[f] == UNUSED && pins[f] == 0 -> f : spare);
                used = used + (state[f] == LISTED)
            }
            assert(spare != NONE && used < BOUND);
            content[spare] = GARBAGE;
            state[spare] = LISTED;
            recyclable[spare] = true;
            file_of[next_seq] = spare;
            next_seq++;
            used = 0;
            spare = 0
        }
    od
}

/* A writer needs no pin. It may be evicted once, and then stores into its old mapping later. */
active proctype writer()
{
    byte late = NONE, f;
    do
    :: published == SEGMENTS -> break
    :: atomic { published < next_seq -> active_seq = published }
        content[file_of[active_seq]] = active_seq;
        published++
    :: atomic {
            /* Its segment is closed with the records before the late one. */
            generation == 0 && published > oldest && published < SEGMENTS ->
            generation = 1;
            late = file_of[published - 1];
#ifndef ANY_GENERATION
            recyclable[late] = false;
#endif
            f = published - 1
        }
    :: atomic {
            /* The late bytes follow the old record, and would be inside a new one. */
            late != NONE && content[late] != f -> content[late] = GARBAGE; late = NONE
        }
    od
}

/* A consumer, or a Fetch response, which busd pins under the mutex of the log. */
active proctype client()
{
    byte seq, file;
end:
    do
    ::
#ifdef CLIENT_PINS
        atomic { pick(seq, file) }
        pins[file]++;
#else
        atomic { pick(seq, file); pins[file]++ }
#endif
        if
        :: assert(content[file] == seq);
            atomic { assert(content[file] == seq); pins[file]-- }
#ifdef SENDFILE
            assert(content[file] == seq);
#endif
        :: pins[file]--; break /* killed: the kernel releases the pin */
        :: break               /* stopped for ever */
        fi;
        atomic { seq = 0; file = 0 }
    od
}

/* busctl log opens a file by its name. */
active proctype tool()
{
    byte seq, file;
end:
    atomic { pick(seq, file) }
    pins[file]++;
    if
#ifndef NO_NAME_CHECK
    :: file_of[seq] == NONE
#endif
    :: else -> assert(content[file] == seq)
    fi;
    pins[file]--
}
