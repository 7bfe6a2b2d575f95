"""Checks that building and publishing overwrite nothing. `publish` gets programs that only record their arguments."""

import shlex
import sys

from release_case import ARCHITECTURE, RELEASE, ROOT, VERSION, ReleaseCase

TAG = f"v{VERSION}"
MISSING = "release not found"
RECORDER = """#!/bin/sh
echo "${0##*/} $*" >>"$CALLS"
case "$2" in
view) echo "$STATE"; [ "$STATE" = true ] || [ "$STATE" = false ] ;;
create) cat >>"$CALLS" ;;
esac
"""


class Publication(ReleaseCase):
    def publish(self, repository: str, tag: str, state: str, status: int) -> str:
        """Returns the recorded calls. `state` is the output of `gh release view`."""
        (self.folder / "recorder").write_text(RECORDER)
        self.shell("chmod +x recorder; mkdir -p fakes; for name in gh docker helm; do ln -sf ../recorder fakes/$name; done; : >calls")
        self.environment |= {"CALLS": str(self.folder / "calls"), "STATE": state, "GH_TOKEN": "secret"}
        self.shell('PATH="$PWD/fakes:$PATH" ' + shlex.join([str(ROOT / "charts/release/publish"), str(RELEASE), repository, tag]), status)
        return (self.folder / "calls").read_text()

    def test_the_release_becomes_visible_after_all_its_files(self) -> None:
        calls = self.publish("Example/annulus", TAG, MISSING, 0)
        image = f"ghcr.io/example/annulus/node:{VERSION}"
        self.assertIn(f"docker manifest create --amend {image} {image}-{ARCHITECTURE}\n", calls)
        self.assertIn(f"(https://github.com/Example/annulus/blob/v{VERSION}/docs/install.md", calls)
        self.assertRegex(calls, r"gh release upload .* \./install.yaml .*\ngh release edit .* --draft=false\n$")
        self.assertNotIn("secret", calls.split("gh release create")[0])
        self.assertIn(f"uri: https://github.com/Example/annulus/releases/download/v{VERSION}/", (RELEASE / "krew.yaml").read_text())
        self.assertNotIn("release create", self.publish("Example/annulus", TAG, "true", 0))

    def test_nothing_is_published_under_a_wrong_or_a_published_name(self) -> None:
        for repository, tag, state in (
            ("Example/annulus", "v0.0.1", MISSING),
            ("Other/annulus", TAG, MISSING),
            ("Example/annulus", TAG, "false"),
            ("Example/annulus", TAG, "HTTP 502"),
        ):
            self.assertNotIn("docker", self.publish(repository, tag, state, 1))


class Folder(ReleaseCase):
    def test_a_release_replaces_no_other_files(self) -> None:
        self.shell("mkdir downloads; cd downloads; echo data >other.iso; sha256sum other.iso >SHA256SUMS")
        command = shlex.join([sys.executable, "-B", str(ROOT / "charts/release/release.py"), "downloads"])
        self.assertIn("not part of a release", self.shell(command, 1))
        self.shell("test -e downloads/other.iso")
