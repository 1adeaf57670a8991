#!/usr/bin/env python3
"""Lets a new clone reuse the crates that the last run of CI on this machine has compiled:

.ci/mtimes.py restore    before the build
.ci/mtimes.py save       after it

Cargo compiles a crate again if one of its files is newer than its last build, and in a new clone all files are new. `save`
stores the hash and the modification time of each file in the target directory. `restore` gives the stored time back to
each file that has the same content, and the current time to all others. If something was compiled after `save`, all files
count as changed, because that build may have been of other versions. No other checkout may use the target directory
between `restore` and `save`.
"""

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

TARGET = Path(os.environ["CARGO_TARGET_DIR"])
RECORD = TARGET / "mtimes.json"
# Cargo remembers files outside of a package by their absolute paths, which belong to the last clone. So a file that
# includes such a file always counts as changed.
INCLUDES = (b'#[path = "../', b'!("../../')


def hashes():
    """Returns the hash of each file and folder, or None for files that always count as changed."""
    listed = subprocess.check_output(["git", "ls-files", "-z"], text=True).split("\0")
    contents = {path: Path(path).read_bytes() for path in listed if os.path.isfile(path)}
    return folder_hashes() | {
        path: None if any(text in content for text in INCLUDES) else hashlib.sha256(content).hexdigest()
        for path, content in contents.items()
    }


def folder_hashes() -> dict[str, str]:
    """Returns a hash of the names in each folder. Cargo also compares the time of a folder that a build script names."""
    listed = subprocess.check_output(["git", "ls-tree", "-rdz", "--name-only", "HEAD"], text=True).split("\0")
    names = {path: "/".join(sorted(os.listdir(path))) for path in listed if os.path.isdir(path)}
    return {path: hashlib.sha256(os.fsencode(text)).hexdigest() for path, text in names.items()}


def save():
    files = {path: [digest, os.stat(path).st_mtime_ns] for path, digest in hashes().items() if digest}
    if TARGET.is_dir():
        RECORD.write_text(json.dumps(files))


def load():
    """Returns what `save` has stored, or nothing if something was compiled since."""
    stamps = [stamp for profile in ("*", "*/*") for stamp in TARGET.glob(f"{profile}/.fingerprint/*/invoked.timestamp")]
    if not RECORD.exists() or any(stamp.stat().st_mtime_ns > RECORD.stat().st_mtime_ns for stamp in stamps):
        return {}
    return json.loads(RECORD.read_text())


def restore():
    stored, changed = load(), 0
    for path, digest in hashes().items():
        if path in stored and stored[path][0] == digest:
            os.utime(path, ns=(stored[path][1],) * 2)
        else:
            os.utime(path)
            changed += 1
    print(f"{changed} files and folders count as changed since the last build")


if __name__ == "__main__":
    {"save": save, "restore": restore}[sys.argv[1]]()
