#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Generates messages.h (structs) and messages.c (schema tables) from kafka.messages.

usage: gen.py kafka.messages OUTPUT_DIR

The input's notation is described at the top of that file. On an input error, reports the name of
the API, writes nothing and exits with status 1."""

import os
import re
import sys

NEVER = 32767  # SCHEMA_NEVER
LISTENERS = {"unix": "API_LISTENER_UNIX", "tcp": "API_LISTENER_TCP", "peer": "API_LISTENER_PEER"}
TYPES = {  # notation: (FIELD_ suffix, C type, minimum default, maximum default)
    "b": ("BOOL", "bool ", 0, 1),
    "i8": ("I8", "int8_t ", -(2**7), 2**7 - 1),
    "i16": ("I16", "int16_t ", -(2**15), 2**15 - 1),
    "u16": ("U16", "uint16_t ", 0, 2**16 - 1),
    "i32": ("I32", "int32_t ", -(2**31), 2**31 - 1),
    "i64": ("I64", "int64_t ", -(2**63), 2**63 - 1),
    "f64": ("F64", "double ", 0, 0),
    "uuid": ("UUID", "struct uuid ", 0, 0),
    "str": ("STR", "const char *", 0, 0),
    "bytes": ("BYTES", "struct bytes ", 0, 0),
    "RECORDS": ("RECORDS", "struct bytes ", 0, 0),
}
TOKEN = re.compile(
    r"\s*(?:(?P<name>[A-Z]\w*)(?:/(?P<alias>\w+))?(?P<type>:(?:\[\])?\w+|[\[{])"
    r"|(?P<close>[\]}])|<(?P<versions>[\d+-]+)>|(?P<null>\?)(?:\((?P<null_in>[\d+-]+)\))?"
    r"|#t(?P<tag>\d+)|(?P<nul>#nul)|=(?P<value>-?\w+))"
)


class SchemaError(Exception):
    """An error in kafka.messages."""


def require(condition, text):
    if not condition:
        raise SchemaError(text)


def snake(name):
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()


def singular(name):
    if name.endswith("ies"):
        return name[:-3] + "y"
    return name[:-1] if name.endswith("s") else name


def parse_range(text):
    """Parses '3+', '0-7' or '2' and returns (first, last)."""
    found = re.fullmatch(r"(\d+)(?:(\+)|-(\d+))?", text)
    require(found, f"invalid version range {text}")

    first = int(found[1])
    last = NEVER if found[2] else int(found[3] or first)
    require(first <= last, f"empty version range {text}")
    return first, last


class Field:
    def __init__(self, name, alias, kind):
        self.name = snake(name)
        self.alias = alias or singular(self.name)
        self.array = kind == "[" or kind.startswith(":[]")
        self.type = "struct" if kind in "[{" else kind.lstrip(":[]")

        self.versions = (0, NEVER)
        self.null = (NEVER, NEVER)
        self.tag = -1
        self.holds_nul = False
        self.value = 0
        self.fields = []
        self.struct = None  # C name of the struct, once known

        require(self.type == "struct" or self.type in TYPES, f"unknown type of {name}: {kind}")

    def modify(self, token):
        if token["versions"]:
            self.versions = parse_range(token["versions"])
        elif token["null"]:
            self.null = parse_range(token["null_in"] or "0+")
        elif token["tag"]:
            self.tag = int(token["tag"])
        elif token["nul"]:
            require(self.type == "str", f"{self.name} is not a string")
            self.holds_nul = True
        else:
            words = {"true": 1, "false": 0}
            self.value = (
                words[token["value"]] if token["value"] in words else int(token["value"], 0)
            )

    def check(self, versions, flexible):
        """Validates the field within a parent that exists in `versions`."""
        first = max(self.versions[0], versions[0])
        last = min(self.versions[1], versions[1])
        require(first <= last, f"{self.name} is not in any version")

        if self.tag >= 0:
            require(first >= flexible, f"{self.name} is tagged before the flexible versions")
        if self.type == "struct" and not self.array:
            require(
                self.null[0] == NEVER or self.tag < 0, f"struct {self.name} is tagged and nullable"
            )
            require(
                self.null[0] in (0, NEVER), f"struct {self.name} is nullable in only some versions"
            )
        elif self.type != "struct":
            _, _, low, high = TYPES[self.type]
            plain = self.value == 0 or not self.array
            require(plain and low <= self.value <= high, f"invalid default for {self.name}")

        check_fields(self.fields, (first, last), flexible)

    def c_type(self):
        if self.type == "struct":
            return f"struct {self.struct} *"
        text = TYPES[self.type][1]
        return text + "*" if self.array else text


def check_fields(fields, versions, flexible):
    names = [f.name for f in fields] + [f"{f.name}_count" for f in fields if f.array]
    require(len(names) == len(set(names)), f"duplicate name among {', '.join(names)}")

    tags = [f.tag for f in fields if f.tag >= 0]
    require(tags == sorted(set(tags)), f"tags {tags} are not in ascending order")

    for field in fields:
        field.check(versions, flexible)


def parse_fields(text):
    """Returns the tree of fields that `text` describes."""
    # `open_lists` has an entry for each open bracket: the fields so far, and their parent. `field`
    # is the one to which a modifier, such as a version range, applies.
    top = []
    open_lists = [(top, None)]
    field = None

    at = 0
    text = text.strip()
    while at < len(text):
        token = TOKEN.match(text, at)
        require(token, f"cannot parse: {text[at:at + 40]}")
        at = token.end()

        if token["name"]:
            field = Field(token["name"], token["alias"], token["type"])
            open_lists[-1][0].append(field)
            if token["type"] in "[{":
                open_lists.append((field.fields, field))
                # The modifiers of a struct follow its closing bracket.
                field = None
        elif token["close"]:
            require(len(open_lists) > 1, "unmatched closing bracket")
            field = open_lists.pop()[1]
            require(
                token["close"] == ("]" if field.array else "}"),
                f"mismatched bracket in {field.name}",
            )
        else:
            require(field, f"{token[0]} does not follow a field")
            field.modify(token)

    require(len(open_lists) == 1, "unclosed bracket")
    return top


class Message:
    """A request, response or data structure, with its fields and C names."""

    def __init__(self, api, kind, text):
        self.title = f"{api.name}{kind}"
        self.struct = snake(self.title)
        self.api = api
        self.fields = parse_fields(text)
        check_fields(self.fields, api.versions, api.flexible)

        self.structs = []  # (C name, title, fields), inner ones first
        self.collect(self.struct, self.title, self.fields)

    def collect(self, struct, title, fields):
        for field in fields:
            if field.type == "struct":
                field.struct = f"{struct}_{field.alias}"
                self.collect(field.struct, f"{title} {field.name}", field.fields)
        self.structs.append((struct, title, fields))


class Api:
    def __init__(self, words):
        require(len(words) >= 3 and words[1].isdigit(), "expected: api KEY Name ...")
        self.key, self.name = int(words[1]), words[2]

        options = dict(word.split("=", 1) for word in words[3:])
        self.versions = parse_range(options.pop("versions"))
        require(self.versions[1] != NEVER, "the version range needs an upper bound")
        self.announced = int(options.pop("announced", self.versions[0]))

        flexible = options.pop("flexible")
        self.flexible = NEVER if flexible == "none" else parse_range(flexible)[0]
        self.listeners = options.pop("listeners", ",".join(LISTENERS)).split(",")
        require(set(self.listeners) <= set(LISTENERS), f"unknown listeners {self.listeners}")

        require(not options, f"unknown options {options}")
        self.request = self.response = None

    def messages(self):
        return [self.request, self.response]


class Data:
    """A structure that is not a request or response, such as a record's key or value."""

    def __init__(self, words, text):
        require(len(words) >= 2, "expected: data Name ...")
        self.name = words[1]

        options = dict(word.split("=", 1) for word in words[2:])
        self.versions = parse_range(options.pop("versions"))
        require(self.versions[1] != NEVER, "the version range needs an upper bound")
        flexible = options.pop("flexible")
        self.flexible = NEVER if flexible == "none" else parse_range(flexible)[0]
        require(not options, f"unknown options {options}")

        self.content = Message(self, "", text)

    def messages(self):
        return [self.content]


def parse_data(block):
    found = re.fullmatch(r"(data [^\n]*)\n\s+F\b(.*)", block, re.S)
    require(found, f"a data block needs F: {block[:40]}")

    try:
        return Data(found[1].split(), found[2])
    except (SchemaError, ValueError, KeyError) as error:
        raise SchemaError(f"{found[1]}: {error}") from error


def parse(path):
    """Returns the file's APIs, sorted by key, and its data structures."""
    with open(path, encoding="utf-8") as file:
        # A comment needs white space after its #, because #t and #nul are modifiers.
        lines = [line for line in file if not re.match(r"\s*#(\s|$)", line)]

    apis = []
    data = []
    for block in re.split(r"^(?=api |data )", "".join(lines), flags=re.M):
        if not block.strip():
            continue
        if block.startswith("data "):
            data.append(parse_data(block))
            continue

        found = re.fullmatch(r"(api [^\n]*)\n\s+Q\b(.*?)\n\s+R\b(.*)", block, re.S)
        require(found, f"an api block needs Q and R: {block[:40]}")
        try:
            api = Api(found[1].split())
            api.request = Message(api, "Request", found[2])
            api.response = Message(api, "Response", found[3])
        except (SchemaError, ValueError, KeyError) as error:
            raise SchemaError(f"{found[1]}: {error}") from error
        apis.append(api)

    apis.sort(key=lambda api: api.key)
    keys = [api.key for api in apis]
    require(len(keys) == len(set(keys)), "duplicate API key")
    return apis, data


def versions_comment(field):
    """Returns a C comment with the field's versions, nullability, tag and default."""
    first, last = field.versions
    notes = []
    if (first, last) != (0, NEVER):
        notes.append(f"v{first}+" if last == NEVER else f"v{first}-{last}")

    if field.null[0] == 0 and field.null[1] == NEVER:
        notes.append("may be null")
    elif field.null[0] != NEVER:
        last = "+" if field.null[1] == NEVER else f"-{field.null[1]}"
        notes.append(f"may be null in v{field.null[0]}{last}")

    if field.tag >= 0:
        notes.append(f"tag {field.tag}")
    if field.holds_nul:
        notes.append("NUL is WIRE_NUL")
    if field.value:
        notes.append(f"default {field.value}")

    return f" /* {', '.join(notes)} */" if notes else ""


def write_struct(out, struct, fields):
    out.append(f"struct {struct} {{")
    for field in fields:
        bound = f" COUNTED_BY({field.name}_count)" if field.array else ""
        out.append(f"    {field.c_type()}{field.name}{bound};{versions_comment(field)}")
        if field.array:
            null = " /* -1: null */" if field.null[0] != NEVER else ""
            out.append(f"    int32_t {field.name}_count;{null}")

    # C does not permit a struct without members.
    if not fields:
        out.append("    char empty; /* the message has no fields */")
    out.append("};\n")


def write_structs(out, title, described):
    text = f"v{described.versions[0]}-{described.versions[1]}"
    flexible = (
        "never flexible" if described.flexible == NEVER else f"flexible from v{described.flexible}"
    )
    out.append(f"/* {title}, {text}, {flexible} */\n")

    for message in described.messages():
        for struct, _, fields in message.structs:
            write_struct(out, struct, fields)
        out += [f"extern const struct schema {s}_schema;" for s, _, _ in message.structs]
        out.append("")


def header(apis, data):
    out = [
        "/* SPDX-License-Identifier: Apache-2.0",
        " * The messages as C structs. Generated by gen.py from kafka.messages: do not edit.",
        " */",
        "#ifndef PROTOCOL_MESSAGES_H",
        "#define PROTOCOL_MESSAGES_H\n",
        '#include "protocol/schema.h"\n',
        "/** The API keys. */",
        "enum api_key {",
    ]
    out += [f"    API_{snake(api.name).upper()} = {api.key}," for api in apis]
    out.append("};\n")

    for api in apis:
        write_structs(out, f"{api.name} (key {api.key})", api)
    for content in data:
        write_structs(out, content.name, content)

    out.append("#endif")
    return "\n".join(out) + "\n"


def field_initializer(struct, field):
    kind = "STRUCT" if field.type == "struct" else TYPES[field.type][0]
    count = f"offsetof(struct {struct}, {field.name}_count)" if field.array else "0"
    inner = f"&{field.struct}_schema" if field.struct else "NULL"

    # C reads a negative literal as the negation of a positive one, and 2**63 does not fit.
    value = "INT64_MIN" if field.value == -(2**63) else f"{field.value}LL"

    return (
        f'    {{.name = "{field.name}", .type = FIELD_{kind}, .array = {str(field.array).lower()},'
        f" .first = {field.versions[0]}, .last = {field.versions[1]},\n"
        f"        .null_first = {field.null[0]}, .null_last = {field.null[1]},"
        f" .tag = {field.tag},\n"
        f"        .offset = offsetof(struct {struct}, {field.name}), .count_offset = {count},\n"
        f"        .schema = {inner}, .value = {value},"
        f" .holds_nul = {str(field.holds_nul).lower()}}},"
    )


def write_schema(out, message, struct, title, fields):
    # C does not permit an empty array.
    if fields:
        out.append(f"static const struct field {struct}_fields[] = {{")
        out += [field_initializer(struct, field) for field in fields]
        out.append("};\n")

    api = message.api
    out.append(f"const struct schema {struct}_schema = {{")
    out.append(f'    .name = "{title}",')
    out.append(f"    .fields = {f'{struct}_fields' if fields else 'NULL'},")
    out.append(f"    .field_count = {len(fields)}, .size = sizeof(struct {struct}),")
    out.append(f"    .min = {api.versions[0]}, .max = {api.versions[1]},")
    out.append(f"    .flexible_from = {api.flexible},\n}};\n")


def source(apis, data):
    out = [
        "/* SPDX-License-Identifier: Apache-2.0",
        " * The schema tables. Generated by gen.py from kafka.messages: do not edit.",
        " */",
        '#include "protocol/apis.h"\n',
    ]

    for described in apis + data:
        for message in described.messages():
            for struct, title, fields in message.structs:
                write_schema(out, message, struct, title, fields)

    out.append("const struct api_info api_table[] = {")
    for api in apis:
        listeners = " | ".join(LISTENERS[name] for name in api.listeners)
        out.append(
            f'    {{.key = {api.key}, .name = "{api.name}", .min_announced = {api.announced},\n'
            f"        .min = {api.versions[0]}, .max = {api.versions[1]},"
            f" .flexible_from = {api.flexible},\n"
            f"        .request = &{api.request.struct}_schema,"
            f" .response = &{api.response.struct}_schema,\n"
            f"        .listeners = {listeners}}},"
        )
    out.append("};\n")
    out.append("const size_t api_table_count = sizeof api_table / sizeof api_table[0];")

    return "\n".join(out) + "\n"


def main(arguments):
    if len(arguments) != 3:
        sys.exit(__doc__.strip())

    try:
        apis, data = parse(arguments[1])
    except (SchemaError, OSError) as error:
        sys.exit(f"gen.py: {arguments[1]}: {error}")

    os.makedirs(arguments[2], exist_ok=True)
    for name, text in (("messages.h", header(apis, data)), ("messages.c", source(apis, data))):
        with open(os.path.join(arguments[2], name), "w", encoding="utf-8") as file:
            file.write(text)


if __name__ == "__main__":
    main(sys.argv)
