"""Lists the code of other projects in the binaries: as text with the licences, and as an SBOM in the format CycloneDX."""

import json
import re
import tomllib
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from release_folder import MACHINES, ROOT, VERSION, Release, run, write

LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-_.].*)?", re.IGNORECASE)
# Crates with C code have its licence in a subfolder.
LICENCE_PATTERNS = ("*", "*/LICENSE", "third_party/*/LICENSE")
GLIBC_NOTICE = """The GNU C Library is linked statically. Its licence lets you link the programs with a modified version of it. To do so,
build them from the source of Annulus. The source of the library is at https://sourceware.org/glibc/."""


@dataclass
class Component:
    """A crate or another library."""

    name: str
    version: str
    licence: str
    kind: str = "generic"
    checksum: str | None = None
    texts: list[str] = field(default_factory=list)
    uses: set[str] = field(default_factory=set)

    @property
    def purl(self) -> str:
        """The package URL, which scanners use to find advisories."""
        return f"pkg:{self.kind}/{self.name}@{self.version.replace('+', '%2B')}"


def crates(architectures: list[str]) -> list[Component]:
    """Returns the crates that are linked into the programs, including those of Annulus."""
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1"))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    targets = [f"--target={MACHINES[architecture]}-unknown-linux-gnu" for architecture in architectures]
    options = ["--locked", "--edges=normal,no-proc-macro", "--prefix=depth", "--package=annulus", "--package=annulus-operator"]
    found: dict[tuple[str, str], Component] = {}
    parents: list[Component] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", run("cargo", "tree", *options, *targets), re.MULTILINE):
        if (name, version) not in found:
            package, checksum = packages[name, version], checksums[name, version]
            without_file = f"The crate has no file with its licence, {package['license']}. Its source is at {package['repository']}"
            texts = licence_texts(Path(package["manifest_path"]).parent) or [without_file]
            # Older crates write `MIT/Apache-2.0`, which is not an expression of SPDX.
            licence = re.sub(r"\s*/\s*", " OR ", package["license"])
            found[name, version] = Component(name, version, licence, "cargo" if checksum else "generic", checksum, texts)
        parents[int(depth) :] = [found[name, version]]
        if len(parents) > 1:
            parents[-2].uses.add(parents[-1].purl)
    return [found[key] for key in sorted(found)]


def licence_texts(folder: Path) -> list[str]:
    """Returns the licences and notices that a crate contains."""
    files = sorted(file for pattern in LICENCE_PATTERNS for file in folder.glob(pattern))
    return [file.read_text(errors="replace").strip() for file in files if file.is_file() and LICENCE_FILE.fullmatch(file.name)]


def toolchain(compilers: list[str]) -> list[Component]:
    """Returns the libraries that the compilers add to a static binary."""
    lgpl = Path("/usr/share/common-licenses/LGPL-2.1")
    glibc_texts = [GLIBC_NOTICE, *([lgpl.read_text()] if lgpl.exists() else [])]
    found = [Component("rust-std", run("rustc", "--version").split()[1], "MIT OR Apache-2.0")]
    for compiler in compilers:
        macros = dict(re.findall(r"#define (\w+) (\d+)\n", run(compiler, "-E", "-dM", "-include", "features.h", "-xc", "/dev/null")))
        found.append(Component("glibc", f"{macros['__GLIBC__']}.{macros['__GLIBC_MINOR__']}", "LGPL-2.1-or-later", texts=glibc_texts))
        found.append(Component("libgcc", run(compiler, "-dumpfullversion").strip(), "GPL-3.0-or-later WITH GCC-exception-3.1"))
    return list({component.purl: component for component in found}.values())


def as_text(components: list[Component]) -> str:
    """Returns a table of the libraries, and then each distinct licence text once."""
    others = [component for component in components if not component.name.startswith("annulus")]
    lines = [f"The programs of Annulus {VERSION} contain these libraries. The texts of their licences follow the table.", ""]
    lines += [f"{component.name:32} {component.version:20} {component.licence}" for component in others]
    users: defaultdict[str, list[str]] = defaultdict(list)
    for component in others:
        for text in component.texts:
            users[text].append(f"{component.name} {component.version}")
    for text, names in users.items():
        lines += ["", "=" * 100, ", ".join(names), "=" * 100, "", text]
    return "\n".join(lines) + "\n"


def as_sbom(components: list[Component], time: int) -> dict[str, object]:
    """Returns a document of CycloneDX 1.6."""

    def describe(component: Component) -> dict[str, object]:
        hashes = [{"alg": "SHA-256", "content": component.checksum}] if component.checksum else []
        return {
            "type": "application" if component.name in ("annulus", "annulus-operator") else "library",
            "bom-ref": component.purl,
            "name": component.name,
            "version": component.version,
            "purl": component.purl,
            "licenses": [{"expression": component.licence}],
            "hashes": hashes,
        }

    used = {purl for component in components for purl in component.uses}
    graph = {"release": {component.purl for component in components} - used} | {component.purl: component.uses for component in components}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": datetime.fromtimestamp(time, UTC).isoformat(),
            "component": {"type": "application", "bom-ref": "release", "name": "Annulus", "version": VERSION},
        },
        "components": [describe(component) for component in components],
        "dependencies": [{"ref": purl, "dependsOn": sorted(uses)} for purl, uses in graph.items()],
    }


def build(release: Release, compilers: dict[str, str]) -> None:
    """Writes both files, for the architectures with these C compilers."""
    components = crates(list(compilers)) + toolchain(list(compilers.values()))
    write(release.folder / "DEPENDENCIES.txt", as_text(components))
    write(release.folder / "sbom.cdx.json", json.dumps(as_sbom(components, release.time), indent=1) + "\n")
