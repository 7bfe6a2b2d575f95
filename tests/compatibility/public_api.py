"""Fails if the public API of annulus-client breaks a program for a released version.

    python3 tests/compatibility/public_api.py                     # compares the working tree with each file in released_api/
    python3 tests/compatibility/public_api.py --record REVISION   # after a release: adds its file

Every line of a released listing must still be true, with the features of its section. A new struct with only public
fields, and a new enum, must be `#[non_exhaustive]`.

rustdoc's JSON does not show whether the future of an `async fn` is `Send`, or the versions of third-party crates.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Set as AbstractSet
from pathlib import Path

from api_listing import HAS_EXACTLY, Crates, Listing

WORKSPACE = Path(__file__).resolve().parents[2]
RELEASED = Path(__file__).with_name("released_api")
PACKAGE = "annulus-client"

# The facts that hold with each set of features. The last entry has all features.
Api = dict[tuple[str, ...], set[str]]


class Package:
    """A package of a workspace, with the packages of that workspace that it uses."""

    def __init__(self, workspace: Path, name: str, target: Path | None = None) -> None:
        command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
        metadata = json.loads(subprocess.check_output(command, cwd=workspace))
        packages = {package["name"]: package for package in metadata["packages"]}
        self.workspace, self.name = workspace, name
        # RUSTC_BOOTSTRAP makes Cargo rebuild dependencies, so the other builds can't share their folder.
        self.target = target or Path(metadata["target_directory"]) / "public-api"
        self.features: dict[str, list[str]] = packages[name]["features"]
        self.packages = [name]
        for user in self.packages:
            for dependency in packages[user]["dependencies"]:
                if dependency["name"] in packages and dependency["kind"] is None:
                    self.packages += {dependency["name"]} - set(self.packages)

    def facts(self, features: tuple[str, ...], released_names: AbstractSet[str]) -> set[str]:
        """Runs rustdoc. Selecting the same packages each time keeps the features of their dependencies."""
        command = ["cargo", "doc", "--quiet", "--no-deps", "--lib", f"--target-dir={self.target}", "--no-default-features"]
        command += [f"--package={package}" for package in self.packages]
        command += [f"--features={self.name}/{feature}" for feature in features if feature in self.features]
        flags = "-Z unstable-options --output-format json --cap-lints allow"
        environment = {**os.environ, "RUSTC_BOOTSTRAP": "1", "RUSTDOCFLAGS": flags}
        files = [self.target / "doc" / f"{package.replace('-', '_')}.json" for package in self.packages]
        # All sets of features write the same files.
        for file in files:
            file.unlink(missing_ok=True)
        if subprocess.run(command, cwd=self.workspace, env=environment, check=False).returncode != 0:
            sys.exit(f"rustdoc failed for {self.name} with the features [{' '.join(features)}]")
        facts = Listing(Crates(files), files[0].stem, released_names).facts
        for feature, enabled in self.features.items():
            facts.add(f"feature {feature}")
            facts.update(f"feature {feature} enables {other}" for other in enabled if other in self.features)
        return facts

    def all_features(self) -> tuple[str, ...]:
        return tuple(sorted(set(self.features) - {"default"}))


def item_names(facts: AbstractSet[str]) -> set[str]:
    """Returns the names under which a listing describes its items."""
    matches = (re.match(r"(?:struct|enum|fn|const|type) ((?:::)?\w+(?:::\w+)*)", fact) for fact in facts)
    return {match[1] for match in matches if match}


def record(package: Package) -> Api:
    """Lists the API without features, with each feature, and with all. Each section has only what it adds."""
    everything = package.all_features()
    complete = package.facts(everything, set())
    names = item_names(complete)
    common = package.facts((), names) & complete
    api: Api = {(): common}
    for feature in everything:
        api[feature,] = (package.facts((feature,), names) & complete) - common
    api.setdefault(everything, complete.difference(*api.values()))
    return api


def violations(released: Api, package: Package) -> list[str]:
    """Compares a package with its released API."""
    promised = set[str]().union(*released.values())
    names = item_names(promised)
    current = {features: package.facts(features, names) for features in dict.fromkeys([*released, package.all_features()])}
    complete = current[package.all_features()]
    found = [f"no longer true: {fact}" for fact in promised - complete]
    for features, facts in released.items():
        found += [f"no longer true with the features [{' '.join(features)}]: {fact}" for fact in (facts & complete) - current[features]]
    frozen = {fact.partition(HAS_EXACTLY)[0] for fact in promised if HAS_EXACTLY in fact}
    for fact in complete:
        subject, is_open, _ = fact.partition(HAS_EXACTLY)
        if is_open and not subject.startswith("variant ") and subject not in frozen:
            found.append(f"needs #[non_exhaustive]: {subject}")
    return sorted(found)


def format_api(api: Api) -> str:
    def by_name(fact: str) -> tuple[list[str], str]:
        return re.split(r"::|\.", re.split(r"[ <(]|: ", fact.partition(" ")[2])[0]), fact

    return "".join(
        f"\n[{' '.join(features)}]\n" + "".join(f"{fact}\n" for fact in sorted(facts, key=by_name)) for features, facts in api.items()
    )


def parse_api(text: str) -> Api:
    api: Api = {}
    for line in text.splitlines():
        if line.startswith("["):
            section = api.setdefault(tuple(line.strip("[]").split()), set())
        elif line and not line.startswith("#"):
            section.add(line)
    return api


def merge(releases: list[Api]) -> Api:
    """Returns the facts that any of these releases has promised."""
    merged: Api = {}
    for release in releases:
        for features, facts in release.items():
            merged.setdefault(features, set()).update(facts)
    return merged


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--record", metavar="REVISION", help="list the API of this released commit")
    revision = parser.parse_args().record
    package = Package(WORKSPACE, PACKAGE)
    if revision:
        with tempfile.TemporaryDirectory() as folder:
            archive = subprocess.check_output(["git", "archive", revision], cwd=WORKSPACE)
            # With their old modification times, Cargo could take the files for those of an earlier build.
            subprocess.run(["tar", "-xm", "-C", folder], input=archive, check=True)
            api = record(Package(Path(folder), PACKAGE, package.target))
            # Cargo would take the results for those of the working tree.
            clean = ["cargo", "clean", "--quiet", f"--target-dir={package.target}"]
            subprocess.run(clean + [f"--package={name}" for name in package.packages], cwd=WORKSPACE, check=True)
        title = f"# The public API of {PACKAGE} at {revision}, by features. Written by `public_api.py --record`.\n"
        (RELEASED / f"{revision}.txt").write_text(title + format_api(api))
        return 0
    released = merge([parse_api(file.read_text()) for file in sorted(RELEASED.iterdir())])
    found = violations(released, package)
    if found:
        print("\n".join(found))
        print(f"{PACKAGE} must keep its released API. Add options as methods, and make new types #[non_exhaustive] (STYLE.md).")
        return 1
    print(f"{PACKAGE} keeps all {sum(map(len, released.values()))} facts of its released API")
    return 0


if __name__ == "__main__":
    sys.exit(main())
