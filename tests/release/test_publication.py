"""Runs charts/release/publish with programs that only record their arguments. The release is for Example/annulus."""

from release_case import ARCHITECTURE, RELEASE, ROOT, VERSION, ReleaseCase

RECORDER = """#!/bin/sh
echo "${0##*/} $*" >>"$CALLS"
case "$2" in
view) [ -n "$DRAFT" ] && echo "$DRAFT" ;;
create) cat >>"$CALLS" ;;
esac
"""


class Publication(ReleaseCase):
    def publish(self, arguments: str, draft: str, status: int) -> str:
        """Returns the recorded calls. `draft` is what GitHub reports about the tag, or empty."""
        (self.folder / "recorder").write_text(RECORDER)
        self.shell("chmod +x recorder; mkdir -p fakes; for name in gh docker helm; do ln -sf ../recorder fakes/$name; done; : >calls")
        self.shell(
            f"PATH=$PWD/fakes:$PATH CALLS=$PWD/calls DRAFT={draft} GH_TOKEN=secret {ROOT}/charts/release/publish {arguments}", status
        )
        return (self.folder / "calls").read_text()

    def test_the_release_becomes_visible_after_all_its_files(self) -> None:
        calls = self.publish(f"{RELEASE} Example/annulus v{VERSION}", "", 0)
        image = f"ghcr.io/example/annulus/node:{VERSION}"
        self.assertIn(f"docker manifest create --amend {image} {image}-{ARCHITECTURE}\n", calls)
        self.assertIn(f"(https://github.com/Example/annulus/blob/v{VERSION}/docs/install.md", calls)
        self.assertRegex(calls, r"gh release upload .* \./install.yaml .*\ngh release edit .* --draft=false\n$")
        self.assertNotIn("secret", calls.split("gh release create")[0])
        self.assertIn(f"uri: https://github.com/Example/annulus/releases/download/v{VERSION}/", (RELEASE / "krew.yaml").read_text())
        self.assertNotIn("release create", self.publish(f"{RELEASE} Example/annulus v{VERSION}", "true", 0))

    def test_nothing_is_published_under_a_wrong_or_a_published_name(self) -> None:
        for names, draft in (("Example/annulus v0.0.1", ""), (f"Other/annulus v{VERSION}", ""), (f"Example/annulus v{VERSION}", "false")):
            self.assertNotIn("docker", self.publish(f"{RELEASE} {names}", draft, 1))
