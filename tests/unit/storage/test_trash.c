/* SPDX-License-Identifier: Apache-2.0
 * Removed segments on their way out: who frees them, and when not.
 */
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LARGE_BYTES = 7 << 20, LAST_PIECE_BYTES = 2 << 20 };

static const char first[] = "00000000000000000000.log";

struct scene {
    struct clean_world world;
    int watch; /* the first segment, by O_PATH, which is no use of it */
};

/* One closed segment, whose file has several pieces. */
static void
begin(struct scene *scene)
{
    static char zeros[LARGE_BYTES];
    struct clean_world *world = &scene->world;
    clean_world_init(world, 1);
    world->rules.remove = true;
    clean_world_open(world);
    clean_world_append_key(world, 1, 10);
    clean_world_append_key(world, 1, 10);
    clean_world_roll(world);
    int fd = open(fixture_path(&world->fixture, first), O_WRONLY | O_CLOEXEC);
    ssize_t more = LARGE_BYTES - lseek(fd, 0, SEEK_END);
    CU_ASSERT_EQUAL_FATAL(write(fd, zeros, (size_t)more), more);
    close(fd);
    scene->watch = open(fixture_path(&world->fixture, first), O_PATH | O_CLOEXEC);
}

static void
end(struct scene *scene)
{
    close(scene->watch);
    clean_world_fini(&scene->world);
}

static struct stat
watched(const struct scene *scene)
{
    struct stat status;
    CU_ASSERT_EQUAL_FATAL(fstat(scene->watch, &status), 0);
    return status;
}

static bool
is_whole(const struct scene *scene, nlink_t names)
{
    return watched(scene).st_nlink == names && watched(scene).st_size == LARGE_BYTES;
}

static bool
went_in_pieces(const struct scene *scene)
{
    off_t last = sysconf(_SC_PAGESIZE) == 4096 ? LAST_PIECE_BYTES : LARGE_BYTES;
    return watched(scene).st_nlink == 0 && watched(scene).st_size == last;
}

static void
retain_nothing(struct scene *scene)
{
    struct store_fixture *fixture = &scene->world.fixture;
    fixture->options.rules.retention_bytes = 0;
    log_configure(fixture->log, &fixture->options);
    fixture->log->retained_ms = -1;
    clean_world_serve(&scene->world);
    CU_ASSERT_EQUAL(fixture_size(fixture, first), -1);
}

/* The remover, until it would rest. Whether nothing is left for later. */
static bool
empty(struct scene *scene)
{
    int64_t again_ms = 0;
    while (again_ms == 0)
        CU_ASSERT_EQUAL(store_empty_trash(scene->world.fixture.store, &again_ms), 0);
    return again_ms < 0;
}

static int64_t
all_is_old(void *context, int64_t span_ms)
{
    (void)context;
    (void)span_ms;
    return INT64_MAX;
}

static void
test_retention(void)
{
    struct scene scene;
    begin(&scene);
    CU_ASSERT(empty(&scene));
    retain_nothing(&scene);
    CU_ASSERT(is_whole(&scene, 1));
    CU_ASSERT(empty(&scene));
    CU_ASSERT(went_in_pieces(&scene));
    end(&scene);
}

static void
test_compaction(void)
{
    struct scene scene;
    begin(&scene);
    clean_world_run(&scene.world);
    CU_ASSERT(is_whole(&scene, 1));
    CU_ASSERT(empty(&scene));
    CU_ASSERT(went_in_pieces(&scene));
    clean_world_check(&scene.world, true);
    end(&scene);
}

static void
test_reader(void)
{
    struct scene scene;
    begin(&scene);
    int reader = open(fixture_path(&scene.world.fixture, first), O_RDONLY | O_CLOEXEC);
    retain_nothing(&scene);
    CU_ASSERT_FALSE(empty(&scene));
    close(reader);
    CU_ASSERT(is_whole(&scene, 1));
    CU_ASSERT(empty(&scene));
    CU_ASSERT(went_in_pieces(&scene));
    end(&scene);
}

static void
test_slow_reader(void)
{
    struct scene scene;
    begin(&scene);
    int reader = open(fixture_path(&scene.world.fixture, first), O_RDONLY | O_CLOEXEC);
    retain_nothing(&scene);
    scene.world.fixture.store->options.clock.cutoff = all_is_old;
    CU_ASSERT(empty(&scene));
    CU_ASSERT(is_whole(&scene, 0));
    close(reader);
    end(&scene);
}

static void
test_other_name(void)
{
    struct scene scene;
    begin(&scene);
    char *backup = files_path(scene.world.fixture.data, "backup");
    CU_ASSERT_EQUAL(link(fixture_path(&scene.world.fixture, first), backup), 0);
    retain_nothing(&scene);
    CU_ASSERT_FALSE(empty(&scene));
    scene.world.fixture.store->options.clock.cutoff = all_is_old;
    CU_ASSERT(empty(&scene));
    CU_ASSERT(is_whole(&scene, 1));
    free(backup);
    end(&scene);
}

static void
test_restart(void)
{
    struct scene scene;
    begin(&scene);
    retain_nothing(&scene);
    store_clean_stop(scene.world.fixture.store);
    CU_ASSERT_FALSE(empty(&scene));
    clean_world_restart(&scene.world);
    CU_ASSERT(is_whole(&scene, 1));
    CU_ASSERT(empty(&scene));
    CU_ASSERT(went_in_pieces(&scene));
    end(&scene);
}

static void
test_opening(void)
{
    struct scene scene;
    int64_t start;
    begin(&scene);
    CU_ASSERT_EQUAL(log_set_start(scene.world.fixture.log, -1, &start), 0);
    clean_world_restart(&scene.world);
    CU_ASSERT_EQUAL(fixture_size(&scene.world.fixture, first), -1);
    CU_ASSERT(is_whole(&scene, 1));
    CU_ASSERT(empty(&scene));
    CU_ASSERT(went_in_pieces(&scene));
    end(&scene);
}

static void
test_full_disk(void)
{
    struct scene scene;
    struct stat trash;
    begin(&scene);
    CU_ASSERT_EQUAL(mkdir(scene.world.fixture.store->trash, 0700), 0);
    CU_ASSERT_EQUAL_FATAL(stat(scene.world.fixture.store->trash, &trash), 0);
    fixture_disk.full_folder = trash.st_ino;
    retain_nothing(&scene);
    fixture_disk.full_folder = 0;
    CU_ASSERT_EQUAL(watched(&scene).st_nlink, 0);
    end(&scene);
}

static void
test_symbolic_link(void)
{
    struct scene scene;
    begin(&scene);
    char *elsewhere = files_path(scene.world.fixture.data, "elsewhere");
    CU_ASSERT_EQUAL(rename(fixture_path(&scene.world.fixture, first), elsewhere), 0);
    CU_ASSERT_EQUAL(symlink(elsewhere, fixture_path(&scene.world.fixture, first)), 0);
    retain_nothing(&scene);
    CU_ASSERT(empty(&scene));
    CU_ASSERT(is_whole(&scene, 1));
    free(elsewhere);
    end(&scene);
}

void
register_trash(void)
{
    static const struct unit_case cases[] = {
        {"what retention removes is freed by the remover, in pieces", test_retention},
        {"and what compaction replaces", test_compaction},
        {"and what an opening finds below the start", test_opening},
        {"not under a reader, nor by him", test_reader},
        {"a reader who stays for long keeps all of it", test_slow_reader},
        {"a backup by hard links stays whole", test_other_name},
        {"so does what a symbolic link leads to", test_symbolic_link},
        {"neither the end nor the start waits for it", test_restart},
        {"a full disk gets its space at once", test_full_disk},
        {NULL, NULL},
    };
    unit_register("trash", cases);
}
