"""Tests of the steps of build.py that need no mdBook."""

import tempfile
import unittest
from pathlib import Path

from build import adapt_links, broken_links, table_of_contents


class SiteTests(unittest.TestCase):
    def folder_with(self, files: dict[str, str]) -> Path:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        return folder

    def test_missing_files_headings_and_pictures_are_found(self) -> None:
        folder = self.folder_with({
            "outside.html": "",
            "site/a.html": '<h1 id="top"></h1><a href="#top"></a><a href="b/c.html#end"></a><img src="gone.svg">',
            "site/b/c.html": '<a href="../a.html#top"></a><a href="https://example.org/x"></a><a href="../../outside.html">',
        })
        self.assertEqual(broken_links(folder / "site"), [
            "a.html: b/c.html#end: there is no such heading",
            "a.html: gone.svg: there is no such file",
            "b/c.html: ../../outside.html: there is no such file",
        ])

    def test_links_to_folders_and_sources_are_adapted(self) -> None:
        source = self.folder_with({
            "a.md": "[1](b) [2](c) [3](c/d.rs) [4](b/README.md#x) ![5](e.svg)",
            "b/README.md": "", "c/d.rs": "code", "e.svg": "",
        })
        adapt_links(source)
        adapted = "[1](b/README.md) 2 (`c` in the repository) [3](c/d.rs.txt) [4](b/README.md#x) ![5](e.svg)"
        self.assertEqual((source / "a.md").read_text(), adapted)
        self.assertEqual((source / "c/d.rs.txt").read_text(), "code")

    def test_the_table_of_contents_has_each_page_once_in_the_order_of_the_index(self) -> None:
        source = self.folder_with({
            "README.md": "# Home",
            "docs/README.md": "# Index\n## Part\nSee [a](a.md#x).\n* [z](z.md), [a](a.md), [z](z.md)\n* [c](commands/README.md)",
            "docs/a.md": "# A", "docs/z.md": "# Z", "docs/commands/README.md": "# C", "docs/commands/get.md": "# Get",
            "tests/README.md": "no title",
        })
        self.assertEqual(table_of_contents(source).splitlines(), [
            "[Home](README.md)", "[Index](docs/README.md)", "", "# Part", "",
            "- [Z](docs/z.md)", "- [A](docs/a.md)", "- [C](docs/commands/README.md)", "  - [Get](docs/commands/get.md)",
            "- [Other files of the repository]()", "  - [tests/README.md](tests/README.md)",
        ])
