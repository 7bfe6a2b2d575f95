#!/usr/bin/env python3
"""Builds all files of a release into one folder. docs/releases.md lists them, and the tools that they need."""

import argparse
import importlib.util
import os
import platform
import re
import shutil
import sys
import tempfile
from pathlib import Path

import debian_package
import dependency_list
import kubernetes_files
import manual_site
from release_folder import HERE, MACHINES, ROOT, VERSION, Release, ReleaseError, replaced, run, sha256, write

CHECKSUMS = "SHA256SUMS"
TOOLS = {
    "cargo": "install Rust",
    "git": "apt install git",
    "helm": "install Helm 4",
    "mdbook": "cargo install --locked mdbook",
    "dpkg-deb": "apt install dpkg",
    "npm": "install Node.js",
}


def own_architecture() -> str | None:
    """Returns the architecture of this machine, if it is one of a release."""
    return next((name for name, machine in MACHINES.items() if machine == platform.machine()), None)


def compiler(architecture: str) -> str:
    """Returns the C compiler that charts/images uses."""
    return "gcc" if architecture == own_architecture() else f"{MACHINES[architecture]}-linux-gnu-gcc"


def check_tools(architectures: list[str]) -> None:
    """Reports all missing tools before the long build."""
    compilers = {compiler(name): f"apt install crossbuild-essential-{name}, or leave out {name} with --arch" for name in architectures}
    if own_architecture() not in architectures:
        compilers[f"qemu-{MACHINES[architectures[0]]}"] = "apt install qemu-user"
    missing = [f"{tool}: {remedy}" for tool, remedy in (TOOLS | compilers).items() if not shutil.which(tool)]
    if not importlib.util.find_spec("pip"):
        missing.append("pip: python3 -m ensurepip")
    for target in (f"{MACHINES[name]}-unknown-linux-gnu" for name in architectures if shutil.which("rustc")):
        if not Path(run("rustc", "--print", "target-libdir", "--target", target).strip()).is_dir():
            missing.append(f"Rust for {target}: rustup target add {target}")
    if missing:
        raise ReleaseError("these tools are missing, and nothing was built:\n  " + "\n  ".join(missing))


def check_folder(folder: Path) -> None:
    """Accepts only a folder that is missing or empty, or that has nothing but an earlier release."""
    if not folder.exists():
        return
    checksums = folder / CHECKSUMS
    known = {CHECKSUMS, *checksums.read_text().split()} if checksums.is_file() and any(folder.glob("annulus-crds-*.tgz")) else set()
    if not folder.is_dir() or any(file.name not in known for file in folder.iterdir()):
        raise ReleaseError(f"{folder} has files that are not part of a release; choose an empty folder")


def programs(release: Release, architecture: str, prebuilt: Path | None) -> Path:
    """Writes the images and the symbols of an architecture, and returns its complete `annulus`."""
    out = release.scratch / architecture
    settings = {"IMAGE_ARCH": architecture, "IMAGE_FOLDER": str(out), "IMAGE_REGISTRY": release.registry, "TAG": VERSION}
    if prebuilt:
        run("charts/images", "from", prebuilt, **settings)
        (out / "bin").mkdir()
        run("strip", "-o", out / "bin/kubectl-annulus", prebuilt / "annulus")
    else:
        run("charts/images", "release", **settings, PGO=os.environ.get("PGO", "0") if architecture == own_architecture() else "0")
        release.pack(out / "symbols", f"symbols-{VERSION}-{architecture}.tar.gz")
    for image in ("node", "operator"):
        (out / f"{image}-{VERSION}.tar").rename(release.folder / f"{image}-image-{VERSION}-{architecture}.tar")
    # kubectl's name for it would select the plugin's commands.
    return (out / "bin/kubectl-annulus").replace(out / "annulus")


def archive(release: Release, architecture: str, binary: Path) -> Path:
    """Packs the binary with the manual and the examples."""
    name = f"annulus-{VERSION}-linux-{architecture}"
    folder = release.scratch / f"archive-{architecture}" / name
    write(folder / "annulus", binary.read_bytes(), 0o755)
    manual_site.copy_documentation(release, folder)
    return release.pack(folder.parent, f"{name}.tar.gz")


def clients(release: Release) -> None:
    """Packs the clients for Python and JavaScript. Those for Go and Rust are used as source."""
    leftovers = shutil.ignore_patterns("node_modules", "__pycache__", "build", "*.egg-info")
    python, javascript = (release.scratch / language for language in ("python", "javascript"))
    for copy in (python, javascript):
        shutil.copytree(ROOT / "node/clients" / copy.name, copy, ignore=leftovers)
        shutil.copy(ROOT / "LICENSE", copy)
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    run(*pip, "wheel", "--no-deps", "--wheel-dir", release.folder, python, SOURCE_DATE_EPOCH=str(release.time))
    run("npm", "pack", "--loglevel=error", "--pack-destination", release.folder, javascript)


def build(release: Release, architectures: list[str], prebuilt: Path | None) -> None:
    """Writes all files. The quick ones come first, so that their failures don't wait for the compiler."""
    manual_site.build(release.scratch / "site" / f"manual-{VERSION}", release.homepage)
    release.pack(release.scratch / "site", f"manual-{VERSION}.tar.gz")
    kubernetes_files.charts(release)
    write(release.folder / "compose.yaml", replaced((HERE / "compose.yaml").read_text(), ":-annulus/", f":-{release.registry}/"))
    clients(release)
    dependency_list.build(release, {name: compiler(name) for name in architectures})

    binaries = {name: programs(release, name, prebuilt) for name in architectures}
    kubernetes_files.krew(release, {name: archive(release, name, binary) for name, binary in binaries.items()})
    own, first = own_architecture(), architectures[0]
    runnable: list[str | Path] = [binaries[own]] if own in binaries else [f"qemu-{MACHINES[first]}", binaries[first]]
    shared = debian_package.shared_files(release, runnable)
    for name, binary in binaries.items():
        debian_package.build(release, shared, name, binary, "none" if prebuilt else "xz")
    write(release.folder / CHECKSUMS, "".join(f"{sha256(file)}  {file.name}\n" for file in sorted(release.folder.iterdir())))


def repository(text: str) -> str:
    """Checks the place of publication."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9-]*/[A-Za-z0-9][A-Za-z0-9._-]*", text):
        raise argparse.ArgumentTypeError("write the repository on GitHub as OWNER/NAME")
    return text


def main() -> None:
    """Builds a release beside its folder, and then moves it there. A failed build leaves no partial release."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", nargs="?", type=Path, default=ROOT / "target/dist", help="default: target/dist")
    parser.add_argument("--repository", type=repository, metavar="OWNER/NAME", help="the repository on GitHub that will publish it")
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--arch", choices=list(MACHINES), help="build only this architecture")
    only.add_argument("--programs", type=Path, metavar="FOLDER", help="for tests: pack the annulus and annulus-operator of this folder")
    arguments = parser.parse_args()
    folder, prebuilt = arguments.folder.resolve(), arguments.programs and arguments.programs.resolve()
    selected = own_architecture() if prebuilt else arguments.arch
    architectures = [selected] if selected else list(MACHINES)
    try:
        check_folder(folder)
        check_tools(architectures)
        time = int(os.environ.get("SOURCE_DATE_EPOCH") or run("git", "log", "-1", "--format=%ct"))
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".release-", dir=folder.parent) as scratch:
            release = Release(Path(scratch, "release"), Path(scratch), arguments.repository, time)
            release.folder.mkdir()
            build(release, architectures, prebuilt)
            check_folder(folder)
            shutil.rmtree(folder, ignore_errors=True)
            release.folder.rename(folder)
    except (ReleaseError, OSError) as error:
        sys.exit(f"release: {error}")
    except KeyboardInterrupt:
        sys.exit("release: interrupted; nothing was changed")
    for file in sorted(folder.iterdir()):
        print(f"{file.stat().st_size / 1e6:6.1f} MB  {file.name}")
    print(f"Annulus {VERSION} is in {folder}")


if __name__ == "__main__":
    main()
