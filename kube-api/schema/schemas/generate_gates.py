#!/usr/bin/env python3
"""Write gates.txt: the feature gates that can be off, and the fields that a server then drops. Needs PyYAML.

    ./generate_gates.py SOURCE v1.35/structure.txt > v1.35/gates.txt

SOURCE is a Kubernetes source tree: its list of features says how far each is, and comments in its Go types which fields are whose.

    ContainerStopSignals alpha off                                a gate, its stage and its default
     core.v1.Lifecycle stopSignal                                 a definition and its field
     core.v1.PersistentVolumeClaimSpec dataSourceRef namespace    a field that is the gate's only if it holds this one
"""
import collections
import pathlib
import sys

import yaml

import go_types

FEATURES = "test/compatibility_lifecycle/reference/versioned_feature_list.yaml"
# Where the comments are silent or wrong; no gate: the field goes with another one.
CORRECTED = {
    "apps.v1.DeploymentStatus terminatingReplicas": ["DeploymentReplicaSetTerminatingReplicas"],
    "apps.v1.ReplicaSetStatus terminatingReplicas": ["DeploymentReplicaSetTerminatingReplicas"],
    "core.v1.Lifecycle stopSignal": ["ContainerStopSignals"],
    "core.v1.PersistentVolumeClaimSpec dataSourceRef namespace": ["CrossNamespaceVolumeDataSource"],
    "core.v1.PodSpec hostUsers": ["UserNamespacesSupport"],
    "core.v1.SecurityContext procMount": ["ProcMountType"],
    "core.v1.TypedObjectReference namespace": [],
    "core.v1.VolumeProjection podCertificate": ["PodCertificateRequest"],
}


def main():
    source, structure = sys.argv[1], pathlib.Path(sys.argv[2])
    minor = int(structure.parent.name.split(".")[1])
    known = [line for line in structure.read_text().splitlines() if not line.startswith(" ")]
    types = go_types.read(source)
    tagged = {f"{name} {key}": field.gates for name in known for key, field in go_types.flat(types, name).items()}
    guarded = collections.defaultdict(list)
    for field, gates in sorted({**tagged, **CORRECTED}.items()):
        for gate in gates:
            guarded[gate].append(field)
    for gate in sorted(yaml.safe_load(pathlib.Path(source, FEATURES).read_text()), key=lambda gate: gate["name"]):
        stages = [spec for spec in gate["versionedSpecs"] if int(spec["version"].split(".")[1]) <= minor]
        if gate["name"] in guarded and stages and stages[-1]["preRelease"] in ("Alpha", "Beta"):
            print(gate["name"], stages[-1]["preRelease"].lower(), "on" if stages[-1]["default"] else "off")
            print("".join(f" {field}\n" for field in guarded[gate["name"]]), end="")


if __name__ == "__main__":
    main()
