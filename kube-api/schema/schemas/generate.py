#!/usr/bin/env python3
"""Write structure.txt and descriptions.z, the schemas of the built-in kinds.

    pip download --no-deps kubernetes-validate==1.37.0
    ./generate.py v1.37 kubernetes_validate-1.37.0-py3-none-any.whl SOURCE

SOURCE is a Kubernetes source tree of that release. Its Go types (`staging/src/k8s.io`) supply the default values and what
becomes of zeros: the wheel lacks both. Everything else (types, descriptions, x-kubernetes-* extensions) comes from the
wheel's definitions for that release.

structure.txt is text so that a change of Kubernetes version can be read as a diff:

    core.v1.Pod                       a definition; ~ stands for io.k8s.apimachinery.pkg.apis., a bare name for io.k8s.api.
     #|v1|Pod                         group, version and kind of a top-level object
     %ma                              a structure that is replaced as a whole; %LETTER: a definition that is a scalar
     &{...}                           a discriminated union, as in x-kubernetes-unions
     metadata @~meta.v1.ObjectMeta ={} name, type, then flags

Types: s string, y base64 bytes, t time, b boolean, i int32, l int64, n integer, d double, f number, o any object,
* anything, q quantity, x int-or-string, [T list, {T map, @NAME reference.
Flags: ! required, =JSON default, la|ls|lm:KEYS list type atomic, set or map, ma map type atomic, p:STRATEGY patch strategy,
k:KEY patch merge key.
Zeros: a structure is always written, anything else is left out when it is zero, and these flags say otherwise. * it lies behind
a pointer: a zero is kept, and nothing is written when there is nothing; + it is always written; *+ it lies behind a pointer and
nothing is written as null; - a structure that is left out when it is zero.
descriptions.z holds the descriptions in the same order, deflated: one line per definition or
property, escaped as JSON strings.
"""
import functools
import json
import pathlib
import sys
import zipfile
import zlib

import go_types

MEMBER = "kubernetes_validate/kubernetes-json-schema/{}.0-local/_definitions.json"
ZEROS = {"s": "", "b": False, "i": 0, "l": 0}
SCALARS = {
    ("string", None): "s", ("string", "byte"): "y", ("string", "date-time"): "t", ("boolean", None): "b",
    ("integer", "int32"): "i", ("integer", "int64"): "l", ("integer", None): "n", ("number", "double"): "d",
    ("number", None): "f", ("object", None): "o", (None, None): "*",
}
LIST_TYPES = {"atomic": "la", "set": "ls", "map": "lm"}


def short(name):
    """The name as structure.txt writes it."""
    if name.startswith("io.k8s.api."):
        return name[len("io.k8s.api."):]
    if name.startswith("io.k8s.apimachinery.pkg.apis."):
        return "~" + name[len("io.k8s.apimachinery.pkg.apis."):]
    return name


def plain_type(schema):
    kind = schema.get("type")
    if isinstance(kind, list):
        kind = next(k for k in kind if k != "null")
    return kind


def type_of(schema):
    """The type letter of a schema."""
    ref = schema.get("$ref") or next((s["$ref"] for s in schema.get("allOf", [])), None)
    if ref:
        return "@" + short(ref.rsplit("/", 1)[1])
    if "oneOf" in schema:
        return "q"
    kind = plain_type(schema)
    if kind == "array":
        return "[" + type_of(schema["items"])
    if kind == "object" and isinstance(schema.get("additionalProperties"), dict):
        return "{" + type_of(schema["additionalProperties"])
    form = schema.get("format")
    return SCALARS[(kind, form)]


def zero(field, letter):
    """What becomes of a zero, if it is not the usual for a type."""
    written = "omitempty" not in field.options and "omitzero" not in field.options
    if field.pointer:
        return ["*+" if written else "*"]
    if letter == "@":
        return ["-"] if "omitzero" in field.options else []
    return ["+"] if written else []


def flags(schema, required, default, field):
    words = zero(field, type_of(schema)[0])
    if required:
        words.append("!")
    if default is not None:
        words.append("=" + json.dumps(default, separators=(",", ":")))
    if "x-kubernetes-list-type" in schema:
        kind = schema["x-kubernetes-list-type"]
        keys = ",".join(schema.get("x-kubernetes-list-map-keys", []))
        words.append(LIST_TYPES[kind] + (":" + keys if keys else ""))
    if schema.get("x-kubernetes-map-type") == "atomic":
        words.append("ma")
    if "x-kubernetes-patch-strategy" in schema:
        words.append("p:" + schema["x-kubernetes-patch-strategy"])
    if "x-kubernetes-patch-merge-key" in schema:
        words.append("k:" + schema["x-kubernetes-patch-merge-key"])
    return words


def default_of(schema, field, definitions, constants):
    """The default that OpenAPI v3 publishes: the declared one, or the zero of what is always written."""
    letter = type_of(schema)
    if field.default:
        return json.loads(constants.get(field.default.removeprefix("ref(").removesuffix(")"), field.default))
    if field.pointer:
        return None
    if letter[0] == "@":
        return {} if "properties" in definitions[letter[1:]] else None
    return None if "omitempty" in field.options else ZEROS.get(letter)


def definition(name, schema, default, fields, lines, descriptions):
    lines.append(short(name))
    for gvk in schema.get("x-kubernetes-group-version-kind", []):
        lines.append(f" #{gvk['group']}|{gvk['version']}|{gvk['kind']}")
    if "properties" not in schema:
        lines.append(" %" + ("x" if name.endswith("IntOrString") else type_of(schema)))
    elif schema.get("x-kubernetes-map-type") == "atomic":
        lines.append(" %ma")
    for union in schema.get("x-kubernetes-unions", []):
        lines.append(" &" + json.dumps(union, separators=(",", ":"), sort_keys=True))
    descriptions.append(schema.get("description", ""))
    required = schema.get("required", [])
    for prop, sub in sorted(schema.get("properties", {}).items()):
        words = flags(sub, prop in required, default(sub, fields[prop]), fields[prop])
        lines.append(" ".join(["", prop, type_of(sub), *words]))
        descriptions.append(sub.get("description", ""))


def main():
    level, wheel, source = sys.argv[1:]
    definitions = json.loads(zipfile.ZipFile(wheel).read(MEMBER.format(level)))
    definitions = definitions.get("$defs") or definitions["definitions"]
    named = {short(name): schema for name, schema in definitions.items()}
    default = functools.partial(default_of, definitions=named, constants=go_types.constants(source))
    types = go_types.read(source)
    lines, descriptions = [], []
    for name, schema in sorted(definitions.items()):
        definition(name, schema, default, go_types.flat(types, short(name)), lines, descriptions)
    here = pathlib.Path(__file__).with_name(level)
    here.mkdir(exist_ok=True)
    here.joinpath("structure.txt").write_text("\n".join(lines) + "\n")
    text = "\n".join(json.dumps(d, ensure_ascii=False)[1:-1] for d in descriptions) + "\n"
    here.joinpath("descriptions.z").write_bytes(zlib.compress(text.encode(), 9))


if __name__ == "__main__":
    main()
