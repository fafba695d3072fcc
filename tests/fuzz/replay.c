/* SPDX-License-Identifier: Apache-2.0
 * Corpus replay for builds without libFuzzer.
 */
#include "fuzz/target.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Passes the contents of a file to the target. Returns -1 if the file cannot be read. */
static int
replay_file(const char *path)
{
    FILE *file = fopen(path, "rbe");
    if (!file) {
        fprintf(stderr, "%s: %s\n", path, strerror(errno));
        return -1;
    }

    /* Allocate exactly the input's size, so that a sanitizer catches any overread. */
    uint8_t *bytes = NULL;
    size_t used = 0;
    uint8_t part[4096];
    for (size_t n; (n = fread(part, 1, sizeof part, file)) > 0;) {
        uint8_t *more = realloc(bytes, used + n);
        if (!more)
            break;
        bytes = more;
        memcpy(bytes + used, part, n);
        used += n;
    }
    int rc = feof(file) ? 0 : -1;
    fclose(file);

    if (rc == 0)
        LLVMFuzzerTestOneInput(bytes ? bytes : part, used);
    free(bytes);
    return rc;
}

static int
replay_dir(const char *path, DIR *dir, unsigned *count)
{
    int rc = 0;
    for (struct dirent *entry; rc == 0 && (entry = readdir(dir));) {
        char name[4096];
        if (entry->d_name[0] == '.')
            continue;
        snprintf(name, sizeof name, "%s/%s", path, entry->d_name);
        rc = replay_file(name);
        ++*count;
    }
    return rc;
}

/* Passes each file on the command line, and each file in a directory on it, to the target once. */
int
main(int argc, char **argv)
{
    unsigned count = 0;
    for (int i = 1; i < argc; i++) {
        if (argv[i][0] == '-')
            continue; /* an option for libFuzzer */
        DIR *dir = opendir(argv[i]);
        int rc = dir ? replay_dir(argv[i], dir, &count) : replay_file(argv[i]);
        count += !dir;
        if (dir)
            closedir(dir);
        if (rc < 0)
            return 1;
    }

    printf("# replayed %u inputs\n", count);
    return count > 0 ? 0 : 1;
}
