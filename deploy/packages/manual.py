#!/usr/bin/env python3
"""Copies the manual into a folder, with every file that its pages link to or use: manual.py FOLDER

The files keep their paths in the checkout, so that links work, and so do paths in messages, such as docs/findings.md.
"""

import re
import shutil
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# Folders that are copied whole, because pages and messages name their files without a link.
FOLDERS = ["docs", "deploy/failover", "deploy/grafana", "deploy/nginx", "deploy/prometheus"]
LINK = re.compile(r"\]\(([^):#\s]+)(?:#[^)]*)?\)")
INSTALLED_PATH = re.compile(r"/usr/share/doc/oarlock/([\w./-]+)")


def manual_files() -> set[Path]:
    found: set[Path] = set()
    left = [CHECKOUT / name for name in ["README.md", "CHANGELOG.md", *FOLDERS]]
    while left:
        path = left.pop()
        if path.is_dir():
            left += path.iterdir()
        elif path.is_file() and path not in found:
            found.add(path)
            if path.suffix == ".md":
                text = path.read_text()
                left += [(path.parent / link).resolve() for link in LINK.findall(text)]
                left += [CHECKOUT / name for name in INSTALLED_PATH.findall(text)]
    return found


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    for path in manual_files():
        copy = Path(sys.argv[1]) / path.relative_to(CHECKOUT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)


main()
