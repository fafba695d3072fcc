#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Simulates the effect of a power loss on a data directory.

    powerloss.py begin LIVE SHADOW         resets SHADOW; all of LIVE counts as flushed
    powerloss.py cut LIVE SHADOW OUT SEED  writes to OUT what would survive a power loss now

Between the two commands, programs work on LIVE with faultshim.so and SHMBUS_SHADOW=SHADOW, which
records what they flush (see tests/lib/shadow.h). Run `cut` while they are dead or stopped. It
keeps all flushed data. For the rest, the seed chooses among the outcomes that a real disk
allows:

- An unflushed 4 KiB page is kept, lost, or torn (only one half is new).
- An unflushed file size is either the new size or the old one.
- A directory entry that was created, renamed or removed since the directory was last flushed has
  either its old or its new state. Both names of a rename change together. A file that was never
  flushed may have a name but no data.

Seeds that are 0 modulo 4 lose all unflushed data, seeds that are 1 modulo 4 lose nothing, and
the others lose a random part. `cut` prints its counters as one JSON object."""

import ctypes
import errno
import json
import os
import random
import shutil
import stat
import sys

PAGE = 4096
CHUNK = 1 << 20
AT_FDCWD = -100
AT_SYMLINK_NOFOLLOW = 0x100
STATX_BTIME = 0x800

libc = ctypes.CDLL(None, use_errno=True)


def key_of(path):
    """Returns the name of an inode in the shadow directory: "<inode>-<birth time in ns>"."""
    buffer = ctypes.create_string_buffer(256)
    rc = libc.statx(AT_FDCWD, os.fsencode(path), AT_SYMLINK_NOFOLLOW, 0x7FF | STATX_BTIME, buffer)
    if rc != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)

    # The offsets are those of stx_mask, stx_ino and stx_btime in struct statx.
    raw = buffer.raw
    mask = int.from_bytes(raw[0:4], sys.byteorder)
    inode = int.from_bytes(raw[32:40], sys.byteorder)
    birth = 0
    if mask & STATX_BTIME:
        seconds = int.from_bytes(raw[80:88], sys.byteorder, signed=True)
        birth = seconds * 1000000000 + int.from_bytes(raw[88:92], sys.byteorder)
    return f"{inode}-{birth}"


def data_ranges(fd, size):
    """Yields (start, end) for each range of a file that is not a hole."""
    at = 0
    while at < size:
        try:
            start = os.lseek(fd, at, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return
            raise
        end = min(os.lseek(fd, start, os.SEEK_HOLE), size)
        yield start, end
        at = end


def copy_sparse(source, target):
    """Copies a file to the path `target`, preserving holes."""
    with open(source, "rb") as old, open(target, "wb") as new:
        size = os.fstat(old.fileno()).st_size
        os.ftruncate(new.fileno(), size)
        for start, end in data_ranges(old.fileno(), size):
            while start < end:
                part = os.pread(old.fileno(), min(CHUNK, end - start), start)
                if not part:
                    break
                os.pwrite(new.fileno(), part, start)
                start += len(part)


def list_dir(path):
    """Returns {name: (key, is_directory)}. Omits entries that are neither files nor directories."""
    entries = {}
    for entry in os.scandir(path):
        if entry.is_dir(follow_symlinks=False) or entry.is_file(follow_symlinks=False):
            entries[entry.name] = (key_of(entry.path), entry.is_dir(follow_symlinks=False))
    return entries


def begin(live, shadow):
    """Empties SHADOW and records the current state of LIVE in it."""
    shutil.rmtree(shadow, ignore_errors=True)
    os.makedirs(os.path.join(shadow, "files"))
    os.makedirs(os.path.join(shadow, "dirs"))

    for directory, _, files in os.walk(live):
        with open(os.path.join(shadow, "dirs", key_of(directory)), "w", encoding="utf-8") as rows:
            for name, (key, is_directory) in list_dir(directory).items():
                rows.write(f"{key} {'d' if is_directory else 'f'} {name}\n")
        for name in files:
            path = os.path.join(directory, name)
            if stat.S_ISREG(os.lstat(path).st_mode):
                copy_sparse(path, os.path.join(shadow, "files", key_of(path)))


class Loss:
    """One power loss."""

    def __init__(self, live, shadow, seed):
        self.shadow = shadow
        self.random = random.Random(seed)
        # The probability that an unflushed change has reached the disk anyway.
        self.chance = {0: 0.0, 1: 1.0}.get(seed % 4, self.random.uniform(0.05, 0.95))

        self.paths = {}
        for directory, _, files in os.walk(live):
            self.paths[key_of(directory)] = directory
            for name in files:
                path = os.path.join(directory, name)
                if stat.S_ISREG(os.lstat(path).st_mode):
                    self.paths[key_of(path)] = path

        self.counts = {
            "seed": seed,
            "files": 0,
            "pages_kept": 0,
            "pages_lost": 0,
            "pages_torn": 0,
            "entries_kept": 0,
            "entries_lost": 0,
        }

    def count(self, what, kept):
        self.counts[f"{what}_{'kept' if kept else 'lost'}"] += 1

    def happens(self):
        return self.random.random() < self.chance

    def flushed_entries(self, key):
        """Returns the entries of a directory at its last flush, or none if it was never flushed."""
        entries = {}
        try:
            with open(os.path.join(self.shadow, "dirs", key), encoding="utf-8") as rows:
                for row in rows:
                    inode, kind, name = row.rstrip("\n").split(" ", 2)
                    entries[name] = (inode, kind == "d")
        except FileNotFoundError:
            pass
        return entries

    def entries_after(self, key):
        """Returns the surviving entries of a directory. Each group of names linked by renames
        has either its flushed or its current state."""
        old = self.flushed_entries(key)
        new = list_dir(self.paths[key]) if key in self.paths else {}
        after = {name: entry for name, entry in old.items() if new.get(name) == entry}
        changed = [name for name in sorted(set(old) | set(new)) if old.get(name) != new.get(name)]
        group_of = {name: name for name in changed}

        def root(name):
            while group_of[name] != name:
                name = group_of[name]
            return name

        # Names that have had the same inode form one group.
        first_name = {}
        for name in changed:
            for entry in (old.get(name), new.get(name)):
                if entry:
                    group_of[root(name)] = root(first_name.setdefault(entry[0], name))

        takes_new = {}
        for name in changed:
            if root(name) not in takes_new:
                takes_new[root(name)] = self.happens()
            kept = takes_new[root(name)]
            self.count("entries", kept)
            entry = (new if kept else old).get(name)
            if entry:
                after[name] = entry
        return after

    def page_after(self, old, new):
        """Returns the surviving content of an unflushed page."""
        if not self.happens():
            self.count("pages", False)
            return old

        if self.chance < 1.0 and self.random.random() < 0.2:
            self.counts["pages_torn"] += 1
            half = PAGE // 2
            return (
                new[:half] + old[half:] if self.random.random() < 0.5 else old[:half] + new[half:]
            )

        self.count("pages", True)
        return new

    def mix_page(self, live, target, at, size):
        length = min(PAGE, size - at)
        new = os.pread(live, length, at).ljust(length, b"\0")
        old = os.pread(target, length, at).ljust(length, b"\0")
        if new == old:
            return

        after = self.page_after(old, new)
        if after != old:
            os.pwrite(target, after, at)

    def write_file(self, key, target):
        """Writes the flushed content of a file, plus a random part of the unflushed content."""
        self.counts["files"] += 1
        flushed = os.path.join(self.shadow, "files", key)
        if os.path.exists(flushed):
            copy_sparse(flushed, target)
        else:
            open(target, "wb").close()

        # A file that has been deleted has only its flushed content.
        if key not in self.paths:
            return
        with open(self.paths[key], "rb") as live, open(target, "r+b") as out:
            live_size = os.fstat(live.fileno()).st_size
            out_size = os.fstat(out.fileno()).st_size
            if live_size != out_size and self.happens():
                os.ftruncate(out.fileno(), live_size)
                out_size = live_size

            size = min(live_size, out_size)
            pages = set()
            for fd in (live.fileno(), out.fileno()):
                for start, end in data_ranges(fd, size):
                    pages.update(range(start // PAGE, (end + PAGE - 1) // PAGE))
            for page in sorted(pages):
                self.mix_page(live.fileno(), out.fileno(), page * PAGE, size)

    def write_dir(self, key, target):
        os.mkdir(target, 0o700)
        written = {}
        for name, (inode, is_directory) in sorted(self.entries_after(key).items()):
            path = os.path.join(target, name)
            if is_directory:
                self.write_dir(inode, path)
            elif inode in written:
                os.link(written[inode], path)
            else:
                self.write_file(inode, path)
                written[inode] = path


def cut(live, shadow, out, seed):
    """Writes what would survive of LIVE to OUT, which must not exist. Returns the counters."""
    loss = Loss(live, shadow, seed)
    loss.write_dir(key_of(live), out)
    return loss.counts


def main(arguments):
    if len(arguments) == 3 and arguments[0] == "begin":
        begin(arguments[1], arguments[2])
    elif len(arguments) == 5 and arguments[0] == "cut":
        print(json.dumps(cut(arguments[1], arguments[2], arguments[3], int(arguments[4]))))
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])
