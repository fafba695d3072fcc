# SPDX-License-Identifier: Apache-2.0
"""Prints a source file with a hand-written format as a later release might have it, for busd_next.

usage: next_sources.py SOURCE_DIR next_NAME.c
       next_sources.py SOURCE_DIR              only checks that all patterns match

Each format gains a field and a version, and its reader gains a branch, as docs/design/recipes.md
describes. A release would write the new version after `cluster upgrade`; here, WRITES_NEW of
next_version.h decides. Each pattern is plain text that must occur once, and "@" in its replacement
repeats it."""

import pathlib
import re
import sys

EDITS = {
    "busd/controller/image_store.c": {
        "value[PROGRESS_BYTES] = {PROGRESS_VERSION}": (
            "value[] = {PROGRESS_VERSION + WRITES_NEW, [PROGRESS_BYTES] = NEW_FIELD}"
        ),
        "value, sizeof value}": "value, PROGRESS_BYTES + WRITES_NEW}",
        "> PROGRESS_VERSION": "@ + 1",
        "= PROGRESS_BYTES": "@ + (size_t)(((const char *)entry->value)[0] > PROGRESS_VERSION)",
    },
    "busd/metadata/image_codec.c": {
        "pack_u8(&e->value, PACK_FORMAT_VERSION);": """
            pack_u8(&e->value, PACK_FORMAT_VERSION + WRITES_NEW);
            if (WRITES_NEW) { pack_i32(&e->value, NEW_FIELD); }""",
        "if (entry->value[0] != PACK_FORMAT_VERSION)": """
            if (entry->value[0] == PACK_FORMAT_VERSION + 1) { MUST(unpack_i32(&in) == NEW_FIELD); }
            else @""",
    },
    "busd/metadata/record.c": {
        "pack_u8(out, PACK_FORMAT_VERSION);": """
            pack_u8(out, PACK_FORMAT_VERSION + WRITES_NEW);
            if (WRITES_NEW) { pack_i32(out, NEW_FIELD); }""",
        "unsigned version = unpack_u8(&in);": """@
            if (version == PACK_FORMAT_VERSION + 1) {
                MUST(unpack_i32(&in) == NEW_FIELD);
                version--;
            }""",
    },
    "busd/metastore/backup.c": {
        ", BACKUP_FORMAT_VERSION);": r""", BACKUP_FORMAT_VERSION + WRITES_NEW);
            if (WRITES_NEW) { buf_printf(out, "more 1\n"); }""",
        "> BACKUP_FORMAT_VERSION": "@ + 1",
        'if (strcmp(line, "row") == 0)': 'if (strcmp(line, "more") == 0) { return 0; } @',
    },
    "busd/metastore/metastore.c": {
        "bytes[IDENTITY_BYTES];": "bytes[] = {[IDENTITY_BYTES] = NEW_FIELD};",
        "= IDENTITY_VERSION": "@ + WRITES_NEW",
        "8, sizeof bytes}": "8, IDENTITY_BYTES + WRITES_NEW}",
        "> IDENTITY_VERSION": "@ + 1",
        "!= IDENTITY_BYTES": "@ + (size_t)(bytes[0] > IDENTITY_VERSION)",
    },
    "busd/partition/producer_state.c": {
        "buf_extend(out, HEADER_BYTES": "@ + WRITES_NEW",
        "head[0] = FORMAT_VERSION;": """
            head[0] = FORMAT_VERSION + WRITES_NEW;
            if (WRITES_NEW) { head[HEADER_BYTES] = NEW_FIELD; }""",
        "> FORMAT_VERSION": "@ + 1",
        "== FORMAT_VERSION": ">= FORMAT_VERSION",
        "bytes + HEADER_BYTES": "@ + (n > 0 && bytes[0] > FORMAT_VERSION)",
    },
    "busd/raft/metadata_log.c": {
        "encoded[STATE_BYTES": "@ + 1",
        "to[0] = FORMAT_VERSION": "@ + WRITES_NEW",
        "return (int32_t)(at - to);": "if (WRITES_NEW) { *at++ = NEW_FIELD; } @",
        "> FORMAT_VERSION": "@ + 1",
        "size_t peers =": """
            if (from[0] > FORMAT_VERSION) { MUST(from[--log->value.length] == NEW_FIELD); } @""",
    },
    "busd/storage/manager/clock_monitor.c": {
        ".version = FILE_VERSION": "@ + WRITES_NEW",
        "return text_crc_append(": r"""
            if (saved->version > FILE_VERSION) { strcat(text, "more 1\n"); } @""",
        "== FILE_VERSION": r'@ + (strstr(text, "more 1\n") ? 1 : 0)',
    },
    "busd/storage/txn/checkpoint.c": {
        "put_field(&out, FORMAT_VERSION);": """
            put_field(&out, FORMAT_VERSION + WRITES_NEW);
            if (WRITES_NEW) { put_field(&out, NEW_FIELD); }""",
        "if (version > FORMAT_VERSION)": """
            if (version == FORMAT_VERSION + 1) {
                MUST(take_field(&p) == NEW_FIELD);
                bytes -= NUMBER_BYTES;
            } else @""",
    },
    "libbus/datadir/cleaner_file.c": {
        "FILE_VERSION, file->clean": "WRITES_NEW + @",
        "return text_crc_append(": r'if (WRITES_NEW) { strcat(text, "more 1\n"); } @',
        "> FILE_VERSION": "@ + 1",
        "== FILE_VERSION": r'@ + (strstr(text, "more 1\n") ? 1 : 0)',
        "return *at ==": '(void)parse_field(&at, "more", &(int64_t){0}); @',
    },
}


def edited(path):
    text = pathlib.Path(sys.argv[1], path).read_text()
    for pattern, replacement in EDITS[path].items():
        parts = re.split(r"\s+".join(map(re.escape, pattern.split())), text)
        if len(parts) != 2:
            sys.exit(f"{path} has '{pattern}' {len(parts) - 1} times: update {sys.argv[0]}")
        text = replacement.replace("@", pattern).join(parts)
    return text


for source in EDITS:
    if len(sys.argv) == 2:
        edited(source)
    elif sys.argv[2].endswith(f"next_{pathlib.Path(source).name}"):
        sys.stdout.write(edited(source))
