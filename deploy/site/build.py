#!/usr/bin/env python3
"""Builds the manual as a web site with mdBook, and checks its links: build.py FOLDER

The site has the files that the packages contain, at their paths in the checkout. Its table of contents is docs/README.md.
"""

import os
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
SERVERS = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"))
MDBOOK = SERVERS / "mdbook-0.5.2/bin/mdbook"
INDEX = "docs/README.md"
# Pages below which the table of contents folds all other pages of their folder.
PARENTS = ["docs/commands/README.md", "docs/internals/README.md"]
PICTURES = {".png", ".svg"}
# A link to a file of the checkout: its label, its path, and its anchor.
LINK = re.compile(r"\[([^\[\]]*)\]\(([^):#\s]+)(#[^)]*)?\)")


def adapt_links(source: Path) -> None:
    """Redirects the links that work only in a repository: those to folders, and those to source files."""
    for page in list(source.rglob("*.md")):
        page.write_text(adapted_page(page))


def adapted_page(page: Path) -> str:
    def adapt(link: re.Match[str]) -> str:
        label, path, anchor = link.groups("")
        target = page.parent / path
        if (target / "README.md").is_file():
            return f"[{label}]({posixpath.join(path, 'README.md')}{anchor})"
        if target.is_dir():
            return f"{label} (`{posixpath.normpath(path).lstrip('./')}` in the repository)"
        if target.is_file() and target.suffix not in {".md", *PICTURES}:
            # A browser shows a text file, but downloads most others.
            shutil.copy(target, f"{target}.txt")
            return f"[{label}]({path}.txt)"
        return link[0]

    return LINK.sub(adapt, page.read_text())


def table_of_contents(source: Path) -> str:
    """Returns mdBook's SUMMARY.md: the parts and pages of the index, in its order. mdBook renders only listed pages."""
    unlisted = sorted(str(page.relative_to(source)) for page in source.rglob("*.md"))
    lines = []

    def add(page: str, prefix: str) -> None:
        title = re.search(r"^# (.*)", (source / page).read_text(), re.MULTILINE)
        lines.append(f"{prefix}[{title[1] if title else page}]({page})")
        unlisted.remove(page)

    # mdBook makes the first page the home page.
    add("README.md", "")
    add(INDEX, "")

    for line in (source / INDEX).read_text().splitlines():
        if line.startswith("## "):
            lines.append(f"\n{line[1:]}\n")
        for _, path, anchor in LINK.findall(line):
            page = posixpath.normpath(f"docs/{path}")
            if anchor or page not in unlisted:
                continue
            add(page, "- ")
            if page in PARENTS:
                for child in [other for other in unlisted if other.startswith(page.removesuffix("README.md"))]:
                    add(child, "  - ")

    lines.append("- [Other files of the repository]()")
    for page in list(unlisted):
        add(page, "  - ")
    return "\n".join(lines) + "\n"


class HtmlPage(HTMLParser):
    """The anchors of a built page, and the addresses that it links to or loads."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if name == "id" and value)
        if tag != "base":
            self.links += [value for name, value in attrs if name in ("href", "src") and value]


def broken_links(site: Path) -> list[str]:
    """Returns the links within the site whose file or anchor is missing. Links to other sites are not followed."""
    site = site.resolve()
    pages = {path: HtmlPage(path) for path in site.rglob("*.html")}
    broken = []
    for path, page in sorted(pages.items()):
        for link in page.links:
            address = urlsplit(link)
            if address.scheme or address.netloc:
                continue
            target = (path.parent / unquote(address.path)).resolve() if address.path else path
            if not target.is_file() or not target.is_relative_to(site):
                broken.append(f"{path.relative_to(site)}: {link}: there is no such file")
            elif address.fragment and target in pages and unquote(address.fragment) not in pages[target].anchors:
                broken.append(f"{path.relative_to(site)}: {link}: there is no such heading")
    return broken


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    site = Path(sys.argv[1]).resolve()
    # mdBook empties its output folder.
    if site.exists() and any(site.iterdir()) and not (site / ".nojekyll").exists():
        sys.exit(f"{site} has files that mdBook did not write; name another folder")

    with tempfile.TemporaryDirectory() as book:
        source = Path(book) / "src"
        subprocess.run([HERE.parent / "packages/manual.py", source], check=True)
        adapt_links(source)
        (source / "SUMMARY.md").write_text(table_of_contents(source))
        for name in ["book.toml", "site.css"]:
            shutil.copy(HERE / name, book)
        (Path(book) / "theme").mkdir()
        shutil.copy(HERE.parents[1] / "server/console/assets/icon.svg", Path(book) / "theme/favicon.svg")
        subprocess.run([MDBOOK, "build", book, "--dest-dir", site], check=True)

    if broken := broken_links(site):
        sys.exit("\n".join(["broken links:", *broken]))
    print(f"No link is broken. Open {site}/index.html")


if __name__ == "__main__":
    main()
