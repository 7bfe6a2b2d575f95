#!/usr/bin/env python3
"""Builds the manual as a site with mdBook, and checks its links.

    charts/release/manual_site.py [FOLDER]      default: target/manual; open its index.html

docs/SUMMARY.md has the navigation. The site has the folders of the repository, so that the links between pages stay the same.
"""

import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from release_folder import ROOT, VERSION, Release, ReleaseError, run, write

# Code, which has no links, or a link with its text, its path and its anchor.
LINK = re.compile(r"^```.*?^```|`[^`\n]*`|\[((?:[^\[\]`]|`[^`\n]*`)*)\]\(([^)#\s:]+)(#[^)\s]*)?\)", re.MULTILINE | re.DOTALL)
SUMMARY_PAGE = ROOT / "docs/SUMMARY.md"
COPIED = {".png", ".svg", ".yaml", ".json", ".txt"}
CONFIGURATION = f"""[book]
title = "Annulus {VERSION}"
language = "en"

[build]
create-missing = false

[output.html]
no-section-label = true
print.enable = false
playground.runnable = false
smart-punctuation = false
"""


def in_site(file: Path) -> Path:
    """Returns the place of a file of the repository. mdBook makes each README the index of its folder."""
    if file == SUMMARY_PAGE:
        return Path(file.name)
    return file.relative_to(ROOT).with_name("index.md" if file.name == "README.md" else file.name)


def in_package(file: Path) -> Path:
    """Returns the place of a file of the repository in the archive and in the Debian package."""
    return file.relative_to(ROOT)


def stage(source: Path, homepage: str | None, place_of: Callable[[Path], Path]) -> None:
    """Copies the pages of the navigation, and the files that they link to."""
    pages = {SUMMARY_PAGE} | {(SUMMARY_PAGE.parent / link[2]).resolve() for link in LINK.finditer(SUMMARY_PAGE.read_text()) if link[2]}

    def relink(page: Path, link: re.Match[str]) -> str:
        text, path, anchor = link.groups("")
        if not path:
            return link[0]
        target = (page.parent / path).resolve()
        if not target.exists():
            raise ReleaseError(f"{page.relative_to(ROOT)} links to {path}, which does not exist")
        if target == SUMMARY_PAGE and place_of is in_site:
            # The navigation is beside every page.
            return text
        if target.suffix in COPIED:
            write(source / place_of(target), target.read_bytes())
        elif target not in pages:
            # Source code and folders are only in the repository.
            return f"[{text}]({homepage}/tree/v{VERSION}/{target.relative_to(ROOT)}{anchor})" if homepage else text
        return f"[{text}]({os.path.relpath(place_of(target), place_of(page).parent)}{anchor})"

    for page in pages:
        write(source / place_of(page), LINK.sub(partial(relink, page), page.read_text()))


def copy_documentation(release: Release, folder: Path) -> None:
    """Copies the manual as Markdown, because messages refer to its pages. Adds the examples and the licences."""
    stage(folder, release.homepage, in_package)
    shutil.copytree(ROOT / "charts/examples", folder / "charts/examples", dirs_exist_ok=True)
    for file in (ROOT / "LICENSE", release.folder / "DEPENDENCIES.txt"):
        shutil.copy(file, folder)


class Page(HTMLParser):
    """The anchors and the links of a page of HTML."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if name == "id" and value)
        self.links.extend(value for name, value in attrs if name in ("href", "src") and value and tag != "base")


def broken_links(site: Path) -> list[str]:
    """Returns the links within the site whose file or anchor is missing."""
    pages = {file.resolve(): Page(file) for file in site.rglob("*.html")}
    broken = []
    for file, page in pages.items():
        for link in page.links:
            scheme, _, path, _, anchor = urlsplit(link)
            target = (file.parent / unquote(path)).resolve() if path else file
            if not scheme and (not target.exists() or (anchor and target in pages and unquote(anchor) not in pages[target].anchors)):
                broken.append(f"{file.relative_to(site.resolve())}: {link}")
    return sorted(broken)


def build(site: Path, homepage: str | None) -> None:
    """Writes the site into a new folder. Links to source code lead to `homepage`, or become text."""
    with tempfile.TemporaryDirectory() as name:
        book = Path(name)
        stage(book / "src", homepage, in_site)
        write(book / "book.toml", CONFIGURATION)
        run("mdbook", "build", book, MDBOOK_LOG="error")
        if broken := broken_links(book / "book"):
            raise ReleaseError("the site has broken links:\n  " + "\n  ".join(broken))
        shutil.copytree(book / "book", site, dirs_exist_ok=True)


def main() -> None:
    """Builds only the site."""
    if len(sys.argv) > 2 or any(argument.startswith("-") for argument in sys.argv[1:]):
        sys.exit(__doc__)
    if not shutil.which("mdbook"):
        sys.exit("mdBook is missing: run `cargo install --locked mdbook`")
    site = Path(sys.argv[1]) if len(sys.argv) == 2 else ROOT / "target/manual"
    try:
        build(site, None)
    except ReleaseError as error:
        sys.exit(str(error))
    print(site / "index.html")


if __name__ == "__main__":
    main()
