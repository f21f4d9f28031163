"""How upstream's Go types are written as JSON and protobuf: facts about their fields, read from the source."""
import pathlib
import re

STAGING = "staging/src/k8s.io"
# Where the types of a definition lie, and what its name begins with in structure.txt.
PACKAGES = [
    ("api/*/*", ""),
    ("apimachinery/pkg/apis/*/*", "~"),
    ("apiextensions-apiserver/pkg/apis/*/*", "io.k8s.apiextensions-apiserver.pkg.apis."),
    ("kube-aggregator/pkg/apis/*/*", "io.k8s.kube-aggregator.pkg.apis."),
    ("apimachinery/pkg/version", "io.k8s.apimachinery.pkg."),
]
FIELD = re.compile(r"^\s+(?:(\w+)\s+)?(\*?[\w.\[\]*]+(?:\{\})?)\s+`([^`]*)`")
TAG = re.compile(r'(json|protobuf):"([^"]*)"')


class Field:
    """One field: its Go type, its JSON name with options, its protobuf number if it has one, and the markers of its comment."""

    def __init__(self, go, tags, markers):
        self.go = go
        self.gates = [gate for key, value in markers if key == "featureGate" for gate in value.split(",")]
        self.default = dict(markers).get("default")
        self.name, *self.options = tags["json"].split(",")
        if not self.name:
            self.options.append("inline")
        number = re.search(r",(\d+),", tags.get("protobuf", ""))
        self.number = number and number[1]

    @property
    def pointer(self):
        return self.go.startswith("*")

    def inlined(self, package):
        """The type whose fields lie flat in the JSON object."""
        if "inline" not in self.options:
            return None
        go = self.go.lstrip("*")
        if go.startswith("metav1."):
            return "~meta.v1." + go.removeprefix("metav1.")
        return "core.v1." + go.removeprefix("v1.") if "." in go else f"{package}.{go}"


def read(source):
    """Type name, as structure.txt writes it, to its fields in the order of the source."""
    types = {}
    for pattern, prefix in PACKAGES:
        for folder in sorted(pathlib.Path(source, STAGING).glob(pattern)):
            package = prefix + ".".join(folder.parts[-pattern.count("*") or -1:])
            for path in sorted(folder.glob("*.go")):
                if not re.match(r"zz_|generated|.*_test\.go", path.name):
                    structs(path, package, types)
    return types


def constants(source):
    """The name of a constant of the core group to its text."""
    text = pathlib.Path(source, STAGING, "api/core/v1/types.go").read_text()
    return dict(re.findall(r'^\s+(\w+) +\w* *= (".*")$', text, re.M))


def structs(path, package, types):
    current, markers = None, []
    for line in path.read_text().splitlines():
        if start := re.match(r"^(?:type\s+|\t)(\w+) struct \{", line):
            current = types.setdefault(f"{package}.{start[1]}", [])
        elif same := re.match(r"^type (\w+) (?:= )?v1\.(\w+)$", line):
            types[f"{package}.{same[1]}"] = f"{package.rsplit('.', 1)[0]}.v1.{same[2]}"
        elif line.startswith("}"):
            current = None
        elif current is not None and (named := re.match(r"\s*// \+(\w+)=(.*\S)", line)):
            markers.append(named.groups())
        elif current is not None and (field := FIELD.match(line)):
            tags = dict(TAG.findall(field[3]))
            if "json" in tags:
                current.append(Field(field[2], tags, markers))
            markers = []


def flat(types, name):
    """JSON name to field, with the fields of what is inlined."""
    fields = types.get(name, [])
    if isinstance(fields, str):
        return flat(types, fields)
    found = {}
    for field in fields:
        if target := field.inlined(name.rsplit(".", 1)[0]):
            found.update(flat(types, target))
        else:
            found[field.name] = field
    return found
