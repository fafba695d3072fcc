/* SPDX-License-Identifier: Apache-2.0
 * Structural verification of an LMDB file. LMDB trusts every page number and length in its file, so
 * this code first traverses the file with pread() and rejects anything that could crash LMDB. It
 * knows the layout of LMDB 0.9 on 64-bit little-endian machines, limited to the features that the
 * metastore uses: no duplicate keys and no fixed-size leaves.
 */
#include "metastore/env.h"

#include "base/check.h"
#include "base/err.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    PAGE_BYTES_MIN = 4096,
    PAGE_BYTES_MAX = 32768, /* LMDB uses the page size of the machine, up to this */
    PAGE_HEAD_BYTES = 16,
    NODE_HEAD_BYTES = 8,
    DEPTH_MAX = 24, /* LMDB's cursor stack holds 32 */
    KEY_BYTES_MAX = 511,
    UNWRITTEN_PAGES_MAX = 1 << 17, /* LMDB's limit on the dirty pages of a transaction */

    PAGE_BRANCH = 0x01,
    PAGE_LEAF = 0x02,
    PAGE_OVERFLOW = 0x04,
    PAGE_LMDB_META = 0x08,
    NODE_BIG = 0x01,   /* the value is the number of an overflow page */
    NODE_TREE = 0x02,  /* the value is a struct tree */
    FREE_FLAGS = 0x08, /* integer keys: the only flag of the free-page tree */
};

#define LMDB_MAGIC UINT32_C(0xbeefc0de)
#define LMDB_DATA_VERSION UINT32_C(1)
#define NO_PAGE UINT64_MAX

struct page_head {
    uint64_t number;
    uint16_t unused;
    uint16_t flags;
    union {
        struct {
            uint16_t lower, upper; /* bounds of the free space */
        };
        uint32_t overflow_pages;
    };
};

struct tree {
    uint32_t page_bytes; /* valid in the first tree of a meta page */
    uint16_t flags;
    uint16_t depth;
    uint64_t branch_pages, leaf_pages, overflow_pages;
    uint64_t entries;
    uint64_t root; /* NO_PAGE if empty */
};

struct lmdb_meta_page {
    struct page_head head;
    uint32_t magic;
    uint32_t version;
    uint64_t address;
    uint64_t map_bytes;
    struct tree free_pages, main;
    uint64_t last_page;
    uint64_t transaction;
};

static_assert(sizeof(struct page_head) == PAGE_HEAD_BYTES, "LMDB's page header");
static_assert(sizeof(struct tree) == 48, "LMDB's tree header");

struct verifier {
    const char *path;
    int fd;
    uint32_t page_bytes; /* from the first meta page */
    uint64_t pages;      /* number of the last page in use, plus 1 */
    uint8_t *seen;       /* one bit per page; no page may be reached twice */
    uint64_t walked_branches, walked_leaves, walked_overflows, walked_entries;
    bool is_free_tree;
};

static int
fail_corrupt(const struct verifier *verifier, uint64_t page, const char *reason)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "%s is corrupt: page %" PRIu64 ": %s", verifier->path,
        page, reason);
}

static int
read_page(const struct verifier *verifier, uint64_t number, uint8_t page[PAGE_BYTES_MAX])
{
    ssize_t got =
        pread(verifier->fd, page, verifier->page_bytes, (off_t)(number * verifier->page_bytes));
    if (got < 0)
        return err_sys(errno, "cannot read %s", verifier->path);
    return got == (ssize_t)verifier->page_bytes
               ? 0
               : fail_corrupt(verifier, number, "the file is truncated");
}

/** Marks a page as in use. Fails if it is out of range or already marked. */
static int
mark_page(struct verifier *verifier, uint64_t number)
{
    if (number < 2 || number >= verifier->pages)
        return fail_corrupt(verifier, number, "page number out of range");
    uint8_t bit = (uint8_t)(1u << (number % 8));
    if (verifier->seen[number / 8] & bit)
        return fail_corrupt(verifier, number, "referenced twice");
    verifier->seen[number / 8] |= bit;
    return 0;
}

static int check_tree(struct verifier *verifier, const struct tree *tree, bool sub_trees);

/** Checks a value of the free-page tree: a count followed by page numbers. */
static int
check_free_list(struct verifier *verifier, uint64_t page, const uint8_t *list, uint64_t n)
{
    uint64_t count;
    if (n < sizeof count)
        return fail_corrupt(verifier, page, "truncated free-page list");
    memcpy(&count, list, sizeof count);
    if (count > n / sizeof count - 1)
        return fail_corrupt(verifier, page, "truncated free-page list");

    for (uint64_t i = 1; i <= count; i++) {
        uint64_t number;
        memcpy(&number, list + i * sizeof number, sizeof number);
        int rc = mark_page(verifier, number);
        if (rc < 0)
            return rc;
    }
    return 0;
}

/** Marks `count` consecutive pages starting at `first`. */
static int
mark_pages(struct verifier *verifier, uint64_t first, uint64_t count)
{
    if (count == 0 || count > verifier->pages)
        return fail_corrupt(verifier, first, "invalid value length");
    for (uint64_t i = 0; i < count; i++) {
        int rc = mark_page(verifier, first + i);
        if (rc < 0)
            return rc;
    }
    return 0;
}

static int
check_big_free_list(struct verifier *verifier, uint64_t first, uint64_t n)
{
    uint8_t *list = malloc(n);
    if (!list)
        return err_no_memory();
    ssize_t got =
        pread(verifier->fd, list, n, (off_t)(first * verifier->page_bytes + PAGE_HEAD_BYTES));
    int rc = got == (ssize_t)n ? check_free_list(verifier, first, list, n)
                               : fail_corrupt(verifier, first, "missing");
    free(list);
    return rc;
}

/** Checks a value that is stored in overflow pages. */
static int
check_overflow(struct verifier *verifier, uint64_t first, uint64_t n)
{
    uint8_t page[PAGE_BYTES_MAX];
    uint64_t count = (PAGE_HEAD_BYTES + n + verifier->page_bytes - 1) / verifier->page_bytes;
    int rc = first < verifier->pages ? read_page(verifier, first, page)
                                     : fail_corrupt(verifier, first, "page number out of range");
    if (rc < 0)
        return rc;

    struct page_head head;
    memcpy(&head, page, sizeof head);
    /* A value that shrinks within the transaction that wrote it keeps its pages. */
    if (head.number != first || head.flags != PAGE_OVERFLOW || head.overflow_pages < count)
        return fail_corrupt(verifier, first, "overflow page header does not match its entry");

    rc = mark_pages(verifier, first, head.overflow_pages);
    if (rc == 0) /* the file must not end within the value */
        rc = read_page(verifier, first + head.overflow_pages - 1, page);
    if (rc < 0)
        return rc;
    verifier->walked_overflows += head.overflow_pages;
    return verifier->is_free_tree ? check_big_free_list(verifier, first, n) : 0;
}

struct node {
    uint16_t low, high; /* the value length, or the child page number */
    uint16_t flags;     /* in a branch: the top bits of the child page number */
    uint16_t key_bytes;
};

/** A key. If `at` is NULL, there is no key and comparisons with it are skipped. */
struct key {
    const uint8_t *at;
    size_t n;
};

/** The state of one page while its entries are checked. */
struct page_state {
    uint8_t page[PAGE_BYTES_MAX];
    struct page_head head;
    uint8_t used[PAGE_BYTES_MAX / 16]; /* one bit per two bytes, to detect overlap */
    size_t used_bytes;
    struct key low, high; /* bounds: low <= key < high */
    int depth;
    bool sub_trees;
};

static int check_page(struct verifier *verifier, uint64_t number, const struct page_state *parent,
    const struct key *low, const struct key *high);

/** Compares two keys in LMDB's order. */
static int
compare(const struct verifier *verifier, const struct key *a, const struct key *b)
{
    if (verifier->is_free_tree) {
        uint64_t x, y;
        memcpy(&x, a->at, sizeof x);
        memcpy(&y, b->at, sizeof y);
        return x < y ? -1 : x > y;
    }

    int order = memcmp(a->at, b->at, a->n < b->n ? a->n : b->n);
    if (order != 0)
        return order;
    return a->n < b->n ? -1 : a->n > b->n;
}

/** Marks the bytes of an entry. Fails if they are out of bounds or overlap another entry. */
static int
mark_bytes(struct verifier *verifier, struct page_state *page_state, size_t at, size_t n)
{
    n += n % 2;
    if (at < page_state->head.upper || at % 2 != 0 || n > verifier->page_bytes - at)
        return fail_corrupt(verifier, page_state->head.number, "entry out of bounds");

    for (size_t i = at / 2; i < (at + n) / 2; i++) {
        if (page_state->used[i / 8] & 1u << (i % 8))
            return fail_corrupt(verifier, page_state->head.number, "entries overlap");
        page_state->used[i / 8] |= (uint8_t)(1u << (i % 8));
    }
    page_state->used_bytes += n;
    return 0;
}

/** Locates entry `i` and reads its header. Returns -1 if the header is out of bounds. */
static int
read_node(const struct verifier *verifier, const struct page_state *page_state, size_t i,
    struct node *node, size_t *at)
{
    MUST(PAGE_HEAD_BYTES + 2 * i < page_state->head.lower);
    uint16_t offset;
    memcpy(&offset, page_state->page + PAGE_HEAD_BYTES + 2 * i, sizeof offset);
    *at = offset;
    if (offset > verifier->page_bytes - NODE_HEAD_BYTES)
        return -1;
    memcpy(node, page_state->page + offset, sizeof *node);
    return 0;
}

/** Checks the value of a leaf entry, which is inline, in overflow pages, or a subtree. */
static int
check_value(struct verifier *verifier, const struct page_state *page_state, const struct node *node,
    size_t data)
{
    uint64_t n = (uint64_t)node->high << 16 | node->low;
    const uint8_t *value = page_state->page + data;
    if (node->flags == NODE_BIG) {
        uint64_t first;
        memcpy(&first, value, sizeof first);
        return check_overflow(verifier, first, n);
    }

    if (node->flags == NODE_TREE && page_state->sub_trees && n == sizeof(struct tree)) {
        struct tree tree;
        struct verifier sub = *verifier;
        memcpy(&tree, value, sizeof tree);
        return check_tree(&sub, &tree, false);
    }

    if (node->flags != 0)
        return fail_corrupt(verifier, page_state->head.number, "unknown entry type");
    return verifier->is_free_tree ? check_free_list(verifier, page_state->head.number, value, n)
                                  : 0;
}

/** Returns true if `key` is in the page's range [low, high). Either bound may be absent. */
static bool
is_within_page(
    const struct verifier *verifier, const struct page_state *page_state, const struct key *key)
{
    if (page_state->low.at && compare(verifier, key, &page_state->low) < 0)
        return false;
    return !page_state->high.at || compare(verifier, key, &page_state->high) < 0;
}

/** Checks that `key` has a valid size, sorts after `previous`, and is within the page's bounds. */
static int
check_order(struct verifier *verifier, const struct page_state *page_state, const struct key *key,
    const struct key *previous)
{
    bool key_fits =
        verifier->is_free_tree ? key->n == sizeof(uint64_t) : key->n > 0 && key->n <= KEY_BYTES_MAX;
    if (!key_fits || !is_within_page(verifier, page_state, key) ||
        (previous->at && compare(verifier, key, previous) <= 0))
        return fail_corrupt(verifier, page_state->head.number, "key is invalid or out of order");
    return 0;
}

static int
check_leaf(struct verifier *verifier, struct page_state *page_state, size_t count)
{
    struct key previous = {0};
    for (size_t i = 0; i < count; i++) {
        struct node node;
        size_t at;
        if (read_node(verifier, page_state, i, &node, &at) < 0)
            return fail_corrupt(verifier, page_state->head.number, "entry out of bounds");

        uint64_t n = (uint64_t)node.high << 16 | node.low;
        size_t inside = node.flags & NODE_BIG ? sizeof(uint64_t) : n;
        if (n > INT32_MAX)
            return fail_corrupt(verifier, page_state->head.number, "invalid value length");

        int rc = mark_bytes(verifier, page_state, at, NODE_HEAD_BYTES + node.key_bytes + inside);
        struct key key = {page_state->page + at + NODE_HEAD_BYTES, node.key_bytes};
        if (rc == 0)
            rc = check_order(verifier, page_state, &key, &previous);
        if (rc == 0)
            rc = check_value(verifier, page_state, &node, at + NODE_HEAD_BYTES + node.key_bytes);
        if (rc < 0)
            return rc;
        previous = key;
    }
    return 0;
}

/** Checks a branch page. Each child holds the keys from its entry's key up to the next entry's. */
static int
check_branch(struct verifier *verifier, struct page_state *page_state, size_t count)
{
    struct key low = {0}; /* the key of the first entry is ignored */
    uint64_t child = 0;
    /* The upper bound of a child is the key of the next entry. So step i reads entry i, and checks
     * the child of entry i - 1. One more step checks the last child against this page's own
     * bound. */
    for (size_t i = 0; i <= count; i++) {
        struct node node = {0};
        struct key key = page_state->high;
        size_t at = 0;
        int rc = 0;

        if (i < count && read_node(verifier, page_state, i, &node, &at) < 0)
            return fail_corrupt(verifier, page_state->head.number, "entry out of bounds");
        if (i < count)
            rc = mark_bytes(verifier, page_state, at, NODE_HEAD_BYTES + node.key_bytes);
        if (rc == 0 && i > 0 && i < count) {
            key = (struct key){page_state->page + at + NODE_HEAD_BYTES, node.key_bytes};
            rc = check_order(verifier, page_state, &key, &low);
        }

        /* The first child has no key of its own, so its lower bound is that of this page. */
        if (rc == 0 && i > 0)
            rc = check_page(verifier, child, page_state, low.at ? &low : &page_state->low, &key);
        if (rc < 0)
            return rc;

        if (i > 0)
            low = key;
        child = (uint64_t)node.flags << 32 | (uint64_t)node.high << 16 | (uint64_t)node.low;
    }
    return 0;
}

static int
check_head(struct verifier *verifier, const struct page_state *page_state, uint64_t number)
{
    const struct page_head *head = &page_state->head;
    /* All leaves are at the same depth, so the remaining depth determines the page type. */
    if (head->number != number || head->flags != (page_state->depth == 1 ? PAGE_LEAF : PAGE_BRANCH))
        return fail_corrupt(verifier, number, "unexpected page number or type");
    if (head->lower < PAGE_HEAD_BYTES || head->lower > head->upper ||
        head->upper > verifier->page_bytes || head->lower % 2 != 0)
        return fail_corrupt(verifier, number, "invalid page header");
    if (head->lower < PAGE_HEAD_BYTES + 2 * (head->flags == PAGE_LEAF ? 1 : 2))
        return fail_corrupt(verifier, number, "too few entries");
    return 0;
}

static int
check_page_content(struct verifier *verifier, struct page_state *page_state, uint64_t number)
{
    int rc = mark_page(verifier, number);
    if (rc == 0)
        rc = read_page(verifier, number, page_state->page);
    if (rc < 0)
        return rc;

    memcpy(&page_state->head, page_state->page, sizeof page_state->head);
    rc = check_head(verifier, page_state, number);
    if (rc < 0)
        return rc;

    size_t count = (size_t)(page_state->head.lower - PAGE_HEAD_BYTES) / 2;
    if (page_state->head.flags == PAGE_LEAF) {
        verifier->walked_leaves++;
        verifier->walked_entries += count;
        rc = check_leaf(verifier, page_state, count);
    } else {
        verifier->walked_branches++;
        rc = check_branch(verifier, page_state, count);
    }

    if (rc == 0 && page_state->used_bytes != (size_t)verifier->page_bytes - page_state->head.upper)
        return fail_corrupt(verifier, number, "space not accounted for by any entry");
    return rc;
}

/** Checks page `number`, a child of `parent`, and its subtree. */
static int
check_page(struct verifier *verifier, uint64_t number, const struct page_state *parent,
    const struct key *low, const struct key *high)
{
    MUST(parent->depth > 1);
    struct page_state *page_state = calloc(1, sizeof *page_state);
    if (!page_state)
        return err_no_memory();
    page_state->depth = parent->depth - 1;
    page_state->sub_trees = parent->sub_trees;
    page_state->low = *low;
    page_state->high = *high;

    int rc = check_page_content(verifier, page_state, number);
    free(page_state);
    return rc;
}

static int
check_tree(struct verifier *verifier, const struct tree *tree, bool sub_trees)
{
    verifier->walked_branches = verifier->walked_leaves = 0;
    verifier->walked_overflows = verifier->walked_entries = 0;
    if (tree->flags != (verifier->is_free_tree ? FREE_FLAGS : 0))
        return fail_corrupt(verifier, tree->root, "unknown tree type");
    if (tree->depth > DEPTH_MAX || (tree->depth == 0) != (tree->root == NO_PAGE))
        return fail_corrupt(verifier, tree->root, "invalid tree depth");

    /* An empty tree has no root page. Otherwise give the root an imaginary parent, which puts no
     * bounds on its keys. */
    if (tree->depth > 0) {
        static const struct key none;
        struct page_state parent = {.depth = tree->depth + 1, .sub_trees = sub_trees};
        int rc = check_page(verifier, tree->root, &parent, &none, &none);
        if (rc < 0)
            return rc;
    }

    if (verifier->walked_branches != tree->branch_pages ||
        verifier->walked_leaves != tree->leaf_pages ||
        verifier->walked_overflows != tree->overflow_pages ||
        verifier->walked_entries != tree->entries)
        return fail_corrupt(verifier, tree->root, "tree size does not match its header");
    return 0;
}

[[nodiscard]] static int
fail_version(const struct verifier *verifier, uint32_t version)
{
    return err_set(BUS_ERR_DATA_VERSION,
        "%s has LMDB format version %" PRIu32 ", but this busd reads version %" PRIu32
        ", that of LMDB 0.9; start the busd that wrote it",
        verifier->path, version, LMDB_DATA_VERSION);
}

/* A sound file of LMDB 1.0 is not corrupt. Its pages have a transaction id in their header. */
[[nodiscard]] static int
reject_meta_page(const struct verifier *verifier, uint64_t number, const uint8_t *page)
{
    struct {
        uint32_t magic, version;
    } later;
    memcpy(&later, page + PAGE_HEAD_BYTES + sizeof(uint64_t), sizeof later);
    if (later.magic == LMDB_MAGIC)
        return fail_version(verifier, later.version);
    return fail_corrupt(verifier, number, "not an LMDB meta page");
}

/** Reads and checks both meta pages, and stores the one with the latest transaction. */
static int
read_meta_page(struct verifier *verifier, struct lmdb_meta_page *meta_page)
{
    struct lmdb_meta_page both[2];
    for (uint64_t i = 0; i < 2; i++) {
        uint8_t page[PAGE_BYTES_MAX];
        int rc = read_page(verifier, i, page);
        if (rc < 0)
            return rc;

        memcpy(&both[i], page, sizeof both[i]);
        if (both[i].head.number != i || both[i].head.flags != PAGE_LMDB_META ||
            both[i].magic != LMDB_MAGIC)
            return reject_meta_page(verifier, i, page);
        if (both[i].version != LMDB_DATA_VERSION)
            return fail_version(verifier, both[i].version);

        /* The first page is read with the smallest size, and gives the position of the second. */
        uint32_t bytes = both[i].free_pages.page_bytes;
        if (bytes < PAGE_BYTES_MIN || bytes > PAGE_BYTES_MAX || (bytes & (bytes - 1)) != 0 ||
            (i == 1 && bytes != verifier->page_bytes))
            return fail_corrupt(verifier, i, "invalid page size");
        verifier->page_bytes = bytes;
    }

    /* Transactions alternate between the two pages, and LMDB selects one by the id's parity. In a
     * new file, both pages have the id 0. */
    if (both[0].transaction % 2 != 0 || (both[1].transaction % 2 != 1 && both[1].transaction != 0))
        return fail_corrupt(verifier, 0, "transaction id belongs to the other meta page");
    *meta_page = both[both[0].transaction < both[1].transaction];
    return 0;
}

static int
check_content(struct verifier *verifier, off_t file_bytes)
{
    struct lmdb_meta_page meta_page;
    int rc = read_meta_page(verifier, &meta_page);
    if (rc < 0)
        return rc;

    /* LMDB does not write a page that one transaction has both allocated and freed. After many
     * deletions, a sound file can therefore end before its last page. */
    uint64_t file_pages = (uint64_t)file_bytes / verifier->page_bytes;
    if (meta_page.last_page < 1 || meta_page.last_page >= file_pages + UNWRITTEN_PAGES_MAX)
        return fail_corrupt(verifier, meta_page.last_page, "the file is truncated");

    verifier->pages = meta_page.last_page + 1;
    verifier->seen = calloc(verifier->pages / 8 + 1, 1);
    if (!verifier->seen)
        return err_no_memory();

    /* The values of the main tree are the tables. Both trees share `seen`, so a page that is both
     * in use and free is detected. */
    rc = check_tree(verifier, &meta_page.main, true);
    verifier->is_free_tree = true;
    if (rc == 0)
        rc = check_tree(verifier, &meta_page.free_pages, false);

    /* Each page in use was found in the file, so a marked page past its end is a free one. */
    for (uint64_t number = file_pages; rc == 0 && number < verifier->pages; number++) {
        if (!(verifier->seen[number / 8] & 1u << (number % 8)))
            rc = fail_corrupt(verifier, number, "the file is truncated");
    }

    free(verifier->seen);
    return rc;
}

int
lmdb_verify(const char *path)
{
    struct verifier verifier = {.path = path, .page_bytes = PAGE_BYTES_MIN};
    struct stat st;
    verifier.fd = open(path, O_RDONLY | O_CLOEXEC);
    if (verifier.fd < 0)
        return errno == ENOENT ? VERIFY_NO_FILE : err_sys(errno, "cannot open %s", path);

    int rc = VERIFY_NO_FILE;
    if (fstat(verifier.fd, &st) < 0)
        rc = err_sys(errno, "cannot stat %s", path);
    else if (st.st_size > 0)
        rc = check_content(&verifier, st.st_size);
    close(verifier.fd);
    return rc;
}
