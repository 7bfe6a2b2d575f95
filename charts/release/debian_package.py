"""Builds the Debian package from a finished binary, and from the files in debian/."""

import gzip
import hashlib
import shutil
from pathlib import Path

from manual_site import copy_documentation
from release_folder import HERE, SUMMARY, VERSION, Release, run, write

FILES = {
    "annulus.service": "usr/lib/systemd/system/annulus.service",
    "annulus.yaml": "etc/annulus/annulus.yaml",
}
SCRIPTS = ("postinst", "prerm", "postrm")
COMPLETIONS = {
    "bash": "usr/share/bash-completion/completions/annulus",
    "fish": "usr/share/fish/vendor_completions.d/annulus.fish",
    "zsh": "usr/share/zsh/vendor-completions/_annulus",
}


def shared_files(release: Release, runnable: list[str | Path]) -> Path:
    """Writes the files that all architectures have in common. `runnable` starts an `annulus` on this machine."""
    root = release.scratch / "debian"
    for source, target in FILES.items():
        write(root / target, (HERE / "debian" / source).read_bytes())
    for script in SCRIPTS:
        write(root / "DEBIAN" / script, (HERE / "debian" / script).read_bytes(), 0o755)
    write(root / "DEBIAN/conffiles", f"/{FILES['annulus.yaml']}\n")
    for shell, target in COMPLETIONS.items():
        write(root / target, run(*runnable, "completions", shell))
    run(*runnable, "man", release.scratch / "man")
    for page in (release.scratch / "man").iterdir():
        write(root / f"usr/share/man/man1/{page.name}.gz", gzip.compress(page.read_bytes(), 9, mtime=0))
    documentation = root / "usr/share/doc/annulus"
    copy_documentation(release, documentation)
    (documentation / "LICENSE").unlink()
    write(
        documentation / "copyright",
        "Annulus is licensed under Apache-2.0: /usr/share/common-licenses/Apache-2.0\n"
        "DEPENDENCIES.txt has the licences of the libraries that it contains.\n",
    )
    return root


def build(release: Release, shared: Path, architecture: str, binary: Path, compression: str) -> None:
    """Writes annulus_VERSION_ARCHITECTURE.deb."""
    root = release.scratch / f"debian-{architecture}"
    shutil.copytree(shared, root)
    write(root / "usr/bin/annulus", binary.read_bytes(), 0o755)
    files = sorted(file for file in root.glob("usr/**/*") if file.is_file())
    (root / "usr/bin/kubectl-annulus").symlink_to("annulus")
    (root / "usr/share/man/man1/kubectl-annulus.1.gz").symlink_to("annulus-kube.1.gz")
    sums = (f"{hashlib.md5(file.read_bytes(), usedforsecurity=False).hexdigest()}  {file.relative_to(root)}\n" for file in files)
    write(root / "DEBIAN/md5sums", "".join(sums))
    fields = {
        "Package": "annulus",
        "Version": VERSION,
        "Architecture": architecture,
        "Maintainer": "The Annulus project",
        "Installed-Size": sum(file.stat().st_size for file in files) // 1024,
        "Depends": "adduser",
        "Section": "database",
        "Priority": "optional",
        "Homepage": release.homepage,
        "Description": f"{SUMMARY}\n This package has the server, its systemd unit, the command line and the plugin\n for kubectl.",
    }
    write(root / "DEBIAN/control", "".join(f"{name}: {value}\n" for name, value in fields.items() if value))
    # Copied files have the permissions of the checkout.
    run("chmod", "-R", "u=rwX,go=rX", root)
    options = ["--root-owner-group", f"-Z{compression}", "--build"]
    run("dpkg-deb", *options, root, release.folder, SOURCE_DATE_EPOCH=str(release.time))
