"""The examples in the manual of the last release work with this checkout."""

import json
import os
import re
import subprocess
import sys
import tempfile
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from example_notes import EXCLUDED, NOTES, SESSIONS, Treatment, sessions, treatment
from example_session import UNSHARE, require_namespaces, shows
from kubectl_stand_in import parse_yaml
from local_store import store_program
from released_manual import ROOT, output_of, pages, release, steps

# Sessions wait for most of their time, so more of them run than a small machine has cores.
PARALLEL_SESSIONS = 4
SESSION_SECONDS = 300
# The first process of a session. Without it, a background process that has exited stays as a zombie, and `kill -0` finds it.
REAPER = ("bash", "-c", '"$@"; exit', "reaper")


def rustc_arguments() -> str:
    """Returns the arguments that link a program with the libraries of `cargo test`."""
    messages = map(json.loads, output_of("cargo", "test", "--no-run", "--quiet", "--message-format", "json").splitlines())
    arguments = set()
    for message in messages:
        arguments |= {f"-L{path}" for path in message.get("linked_paths", [])}
        for file in map(Path, message.get("filenames", [])):
            if file.suffix in (".rlib", ".rmeta", ".so"):
                arguments.add(f"-Ldependency={file.parent}")
                # Build scripts have another Tokio, without the features of the tests.
                name = message["target"]["name"]
                if name == "annulus_client" or (name == "tokio" and "test-util" in message["features"]):
                    arguments.add(f"--extern={name}={file}")
    return "\n".join(sorted(arguments))


class Examples(unittest.TestCase):
    def test_the_examples_work(self) -> None:
        require_namespaces()
        chosen = {name: session for name, session in sessions().items() if session.steps() and re.search(os.environ.get("ONLY", ""), name)}
        self.assertTrue(chosen, "ONLY matches no session")
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="annulus-")))
        (folder / "bin").mkdir()
        for name in ("annulus", "kubectl-annulus"):
            (folder / "bin" / name).symlink_to(store_program())
        output_of("git", "archive", "--output", folder / "examples.tar", release(), "charts/examples")
        output_of("tar", "-xf", folder / "examples.tar", "-C", folder)
        definitions, arguments = folder / "definitions.json", folder / "rustc-arguments"
        definitions.write_text(json.dumps(parse_yaml("\n---\n".join(file.read_text() for file in ROOT.glob("crds/*.yaml")))))
        if any(step.language == "rust" for session in chosen.values() for step in session.steps()):
            arguments.write_text(rustc_arguments())
        variables = {"PATH": f"{folder}/bin:{os.environ['PATH']}", "DEFINITIONS": str(definitions), "RUSTC_ARGUMENTS": str(arguments)}

        def run(name: str) -> subprocess.CompletedProcess[str]:
            (folder / name).mkdir()
            command = [*UNSHARE.split(), *REAPER, sys.executable, str(Path(__file__).with_name("example_session.py")), name]
            return subprocess.run(
                command, cwd=folder / name, env=os.environ | variables, capture_output=True, text=True, timeout=SESSION_SECONDS
            )

        with ThreadPoolExecutor(PARALLEL_SESSIONS) as pool:
            for name, result in zip(chosen, pool.map(run, chosen), strict=True):
                with self.subTest(ONLY=name):
                    self.assertEqual(result.returncode, 0, f"\n{result.stderr}")

    def test_every_block_is_run_or_checked_or_excluded(self) -> None:
        performed = [step for session in sessions().values() for step in session.steps()]
        every = [step for page in pages() for step in steps(page)]
        self.assertEqual([str(step) for step in every if step not in performed and treatment(step) is not Treatment.EXCLUDED], [])
        # A block with several commands is counted once, under the first treatment that one of them has.
        blocks = {(s.page, block): kind.value for kind in reversed(Treatment) for s in every if treatment(s) is kind for block in s.blocks}
        print(f"\nblocks of the manual: {dict(Counter(blocks.values()))}")

    def test_every_pattern_is_used(self) -> None:
        every = [step for page in pages() for step in steps(page)]
        texts = [(list(EXCLUDED), [str(step) for step in every]), (list(NOTES), [step.text for step in every])]
        for session in SESSIONS:
            texts.append(([*session.notes, *session.replacements], [text for step in session.steps() for text in (step.text, step.output)]))
        unused = [pattern for patterns, within in texts for pattern in patterns if not any(re.search(pattern, t, re.M) for t in within)]
        self.assertEqual(unused, [])

    def test_output_may_gain_fields_but_not_lose_or_change_them(self) -> None:
        shown = '{"key": "a", "version": 7}\nname  …  holds'
        self.assertTrue(shows('name 12 s holds new\n{"key": "a", "version": 1, "new": 0}\n', shown))
        for line in ('{"key": "a"}', '{"key": "b", "version": 7}', '{"key": "a", "version": "7"}'):
            self.assertFalse(shows(f"name 12 s holds\n{line}\n", shown))
        self.assertFalse(shows('name 12 s waits\n{"key": "a", "version": 7}\n', shown))
