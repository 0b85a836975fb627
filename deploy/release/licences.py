"""Prints all dependencies of the released programs with their licences, followed by the texts of these licences."""

import json
import re
import subprocess
from pathlib import Path

TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu", "aarch64-apple-darwin"]


def cargo(*arguments):
    return subprocess.check_output(["cargo", *arguments, "--locked"], text=True)


tree = cargo("tree", "--package=swarm", "--edges=normal", "--prefix=none", *(f"--target={name}" for name in TARGETS))
used = {tuple(line.split()[:2]) for line in tree.splitlines()}
metadata = cargo("metadata", "--format-version=1", *(f"--filter-platform={name}" for name in TARGETS))
users_of_text = {}
for package in sorted(json.loads(metadata)["packages"], key=lambda package: (package["name"], package["version"])):
    name, version = package["name"], package["version"]
    if package["source"] and (name, f"v{version}") in used:
        print(f"{name} {version}: {package['license']}")
        for file in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if file.is_file() and re.match("LICEN[CS]E|COPYRIGHT|NOTICE", file.name):
                users_of_text.setdefault(file.read_text(errors="replace").strip(), set()).add(name)
for text, users in users_of_text.items():
    print(f"\n===== {', '.join(sorted(users))}\n\n{text}")
