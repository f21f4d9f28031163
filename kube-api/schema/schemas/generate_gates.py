#!/usr/bin/env python3
"""Print the fields that upstream's comments assign to a feature gate and gates.txt does not have, to be added by hand.

    ./generate_gates.py v1.37 SOURCE

SOURCE is the Kubernetes source tree of that level. Gates that are stable at every level are printed too, and stay out of the table.
"""
import pathlib
import sys

import go_types


def main():
    level, source = sys.argv[1:]
    here, types = pathlib.Path(__file__).parent, go_types.read(source)
    listed = {" ".join(line.split()[:2]) for line in here.joinpath("gates.txt").read_text().splitlines()}
    for name in here.joinpath(level, "structure.txt").read_text().splitlines():
        for key, field in go_types.flat(types, name).items():
            if field.gates and f"{name} {key}" not in listed:
                print(",".join(field.gates), name, key)


if __name__ == "__main__":
    main()
