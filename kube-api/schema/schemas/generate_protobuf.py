#!/usr/bin/env python3
"""Write protobuf.txt: how each API type is written in protobuf, and which JSON field a field is.

    ./generate_protobuf.py v1.35=SOURCE v1.36=SOURCE v1.37=SOURCE > protobuf.txt

SOURCE is the Kubernetes source tree of a level: its `generated.proto` files say which number and type a field has, its Go types how the field is
called in JSON and what becomes of a zero. There is a line for each message that an object of a kind at any level may hold:

    core.v1 v1                             the messages that follow, and the apiVersion of the kinds among them
     Pod! 1:metadata/meta.v1.ObjectMeta    a message, ! if it is a kind; then its fields by number

A field is its number, a mark, its name in JSON and its type, which is left out for a string. A message's package is left out if it is
the same. Marks: `:` is always written in protobuf, and left out of JSON if it is zero; `+` is always written, in JSON too; `*` lies
behind a pointer: nothing is not zero; `>` is always written, and its fields lie flat in the JSON object. A field that only
some levels have ends in the first and the last of their minor versions, as in `@36-37`; it is written only if it is there.

Types: s string, b boolean, i integer, d double, y bytes, [T list, {T map from strings; and messages that are no objects in JSON: q
quantity, x int-or-string, t time, u time with microseconds, j any JSON, w list of strings, a schema or several, o schema or boolean,
p schema or list of strings.
"""
import collections
import pathlib
import re
import sys

import go_types

SCALARS = {"string": "s", "bool": "b", "int32": "i", "int64": "i", "double": "d", "bytes": "y"}
SPECIAL = {
    "resource.Quantity": "q", "intstr.IntOrString": "x", "meta.v1.Time": "t", "meta.v1.MicroTime": "u", "runtime.RawExtension": "j",
    "meta.v1.FieldsV1": "j", "apiextensions.v1.JSON": "j", "apiextensions.v1.JSONSchemaPropsOrArray": "a",
    "apiextensions.v1.JSONSchemaPropsOrBool": "o", "apiextensions.v1.JSONSchemaPropsOrStringArray": "p",
}
# Kinds that OpenAPI says nothing about.
OTHERS = [
    "meta.v1.APIGroup", "meta.v1.APIGroupList", "meta.v1.APIResourceList", "meta.v1.APIVersions",
    "meta.v1.PartialObjectMetadata", "meta.v1.PartialObjectMetadataList", "apidiscovery.v2.APIGroupDiscoveryList",
]
# Types whose zero `omitempty` leaves out; it does not know that of structures.
LEFT_OUT = "[{sbidyw"
MESSAGE = re.compile(r"^message (\w+) \{(.*?)^\}", re.M | re.S)
FIELD = re.compile(r"^  (optional|repeated|map<string,) ([\w.]+)>? (\w+) = (\d+);", re.M)


def short(package):
    """The package as it is called here: what comes after `api`, `apis` or `pkg`."""
    return re.sub(r".*\.(?:apis?|pkg|util)\.", "", package)


def messages(source):
    """Message name to its fields, as (number, list or map, type)."""
    found = {}
    for path in pathlib.Path(source, go_types.STAGING).rglob("generated.proto"):
        text = path.read_text()
        package = short(re.search(r"^package (.*);", text, re.M)[1])
        for name, body in MESSAGE.findall(text):
            fields = []
            for label, target, _, number in FIELD.findall(body):
                if target not in SCALARS:
                    target = short(target[1:]) if target.startswith(".") else f"{package}.{target}"
                fields.append((int(number), {"optional": "", "repeated": "["}.get(label, "{"), target))
            found[f"{package}.{name}"] = sorted(fields)
    return found


def mark(field, is_structure):
    if "inline" in field.options:
        return ">"
    if field.pointer:
        return "*"
    left_out = "omitzero" in field.options or "omitempty" in field.options and not is_structure
    return ":" if left_out else "+"


class Writer:
    def __init__(self, source):
        types = go_types.read(source)
        self.go = {short("." + name.replace("~", "apis.")) if name[0] in "~i" else name: fields for name, fields in types.items()}
        self.protobuf = messages(source)
        self.packages = {}

    def fields(self, name):
        """The Go type's fields, or those of the type that it is the same as."""
        fields = self.go.get(name)
        return self.fields(fields) if isinstance(fields, str) else fields

    def type_of(self, target, package):
        if letter := SCALARS.get(target) or SPECIAL.get(target):
            return letter
        if self.fields(target) is None and self.protobuf[target]:
            # A list that has a name in Go.
            return "w"
        self.add(target)
        return target.removeprefix(package + ".")

    def add(self, name):
        package, _, short_name = name.rpartition(".")
        lines = self.packages.setdefault(package, {})
        if short_name in lines:
            return
        lines[short_name] = ""
        fields = {int(field.number): field for field in self.fields(name) or [] if field.number}
        is_kind = any(field.go.split(".")[-1] == "TypeMeta" for field in self.fields(name) or [])
        words = []
        for number, label, target in self.protobuf[name]:
            field, letter = fields[number], label + self.type_of(target, package)
            words.append(f"{number}{mark(field, letter[0] not in LEFT_OUT)}{field.name}" + ("" if letter == "s" else "/" + letter))
        lines[short_name] = " ".join([short_name + ("!" if is_kind else ""), *words])


def group(source, package):
    """The apiVersion of a package's kinds."""
    folder, version = package.split(".")
    if folder == "meta":
        return version
    names = set()
    for path in pathlib.Path(source, go_types.STAGING).glob(f"**/{folder}/{version}/register.go"):
        above = path.parent.with_name("register.go")
        for text in (path.read_text(), above.read_text() if "apis" in path.parts and above.exists() else ""):
            names.update(re.findall(r'GroupName = "(.*)"', text))
    [name] = names
    return f"{name}/{version}" if name else version


def written(level, source):
    """The messages of one level."""
    writer = Writer(source)
    for line in pathlib.Path(__file__).with_name(level).joinpath("structure.txt").read_text().splitlines():
        if not line.startswith(" "):
            name = line
        elif line.startswith(" #"):
            name = short("." + name.replace("~", "apis.")) if name[0] in "~i" else name
            if name != "meta.v1.WatchEvent":
                writer.add(name)
    for name in OTHERS:
        writer.add(name)
    return writer.packages


def merged(lines):
    """One line for a message, from its line at each minor version that has it. A number is never used again for another field."""
    minors = collections.defaultdict(list)
    for minor, line in lines.items():
        name, *words = line.split()
        for word in words:
            minors[word].append(minor)
    words = sorted(minors, key=number)
    assert len(words) == len(set(map(number, words))), words
    limits = lambda have: "" if len(have) == len(lines) else f"@{have[0]}-{have[-1]}"
    return " ".join([name, *(word + limits(minors[word]) for word in words)])


def number(word):
    return int(re.match(r"\d+", word)[0])


def main():
    groups, packages = {}, collections.defaultdict(lambda: collections.defaultdict(dict))
    for level, source in (argument.split("=") for argument in sys.argv[1:]):
        for package, lines in written(level, source).items():
            groups[package] = group(source, package)
            for name, line in lines.items():
                packages[package][name][level.split(".")[1]] = line
    for package, lines in sorted(packages.items()):
        print(package, groups[package])
        for name in sorted(lines):
            print("", merged(lines[name]))


if __name__ == "__main__":
    main()
