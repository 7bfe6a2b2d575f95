"""Reads the fenced blocks of the last release's manual from git, and splits them into steps."""

import re
import shlex
import subprocess
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PAGE = re.compile(r"README\.md|docs/[^/]+\.md|node/(client|clients/[^/]+)/README\.md")
BLOCK = re.compile(r"^( *)```(\w*).*\n((?:.*\n)*?)\1```$", re.MULTILINE)


@dataclass
class Step:
    """One shell command, or a whole block in another language. `output` is the output that the manual shows."""

    page: str
    blocks: list[int]
    language: str
    text: str
    output: str = ""

    def __str__(self) -> str:
        return f"{self.page}, block {self.blocks[0]}: {self.text}"


def output_of(*command: str | Path) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True)


@cache
def release() -> str:
    return output_of(ROOT / "tests" / "upgrade" / "released", "commit").strip()


def pages() -> list[str]:
    return [path for path in output_of("git", "ls-tree", "-r", "--name-only", release()).splitlines() if PAGE.fullmatch(path)]


@cache
def steps(page: str) -> list[Step]:
    """Returns the steps of a page. Blocks are counted from 1.

    A block of text or JSON is the output of the step before it, if that step is in the same section.
    """
    source = output_of("git", "show", f"{release()}:{page}")
    blocks = list(BLOCK.finditer(source))
    assert source.count("```") == 2 * len(blocks) and "~~~" not in source, f"{page} has a fence that this module can't read"
    found: list[Step] = []
    for number, block in enumerate(blocks, 1):
        language, text = block[2], textwrap.dedent(block[3])
        if language in ("text", "json") and found and "\n#" not in source[blocks[number - 2].end() : block.start()]:
            found[-1].blocks.append(number)
            found[-1].output += text
        elif language in ("sh", "console") or text.startswith("annulus "):
            for part in commands(text):
                if part.startswith("# {") or (language == "console" and not part.startswith("$ ")):
                    found[-1].output += part.removeprefix("# ") + "\n"
                else:
                    comment = re.search(r" # (\{.*\})$", part)
                    found.append(Step(page, [number], "sh", part.removeprefix("$ "), comment[1] if comment else ""))
        else:
            found.append(Step(page, [number], language, text, text if language in ("text", "json") else ""))
    return found


def commands(script: str) -> Iterator[str]:
    """Splits a script at the line ends that are outside of quotes and here-documents."""
    lines: list[str] = []
    for line in script.splitlines():
        lines.append(line)
        if is_complete(lines):
            if command := "\n".join(lines).strip():
                yield command
            lines = []
    assert not lines, f"this command has no end: {lines}"


def is_complete(lines: list[str]) -> bool:
    if document := re.search(r"<<'?(\w+)", lines[0]):
        return lines[-1] == document[1]
    try:
        shlex.split("\n".join(lines), comments=True)
    except ValueError:
        return False
    return True
