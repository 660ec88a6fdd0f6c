"""Converts the output of `cargo check --unit-graph` to the manifest of a package that has the same dependencies and features.

In a workspace with this package, cargo finds the dependencies that the other build has compiled.
"""

import json
import re
import sys
from collections import defaultdict

# Cargo checks the dependencies of a program, but builds those of macros and build scripts.
TABLES = {"check": "dependencies", "build": "build-dependencies"}

features: dict[tuple[str, str], set[str]] = defaultdict(set)
for unit in json.load(sys.stdin)["units"]:
    source, package = unit["pkg_id"].split("#")
    if source.startswith("registry+") and unit["target"]["kind"] != ["custom-build"]:
        features[TABLES[unit["mode"]], package].update(unit["features"])

print('[package]\nname = "dependencies"\nedition = "2024"')
for (table, package), enabled in features.items():
    name, version, *_build = re.split("[@+]", package)
    # Several versions of a package need different keys.
    key = re.sub(r"\W", "_", package)
    print(f'[{table}.{key}]\npackage = "{name}"\nversion = "{version}"')
    print(f"default-features = false\nfeatures = {json.dumps(sorted(enabled))}")
