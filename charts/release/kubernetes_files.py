"""Writes the packaged charts, install.yaml and the manifest for krew. As a program, it prints only install.yaml, for tests."""

import json
import re
import shutil
import tempfile
from pathlib import Path

from release_folder import ROOT, SUMMARY, VERSION, Release, replaced, run, sha256, write

CHARTS = ("annulus-crds", "annulus-operator")
NAMESPACE = "annulus-system"
OLDEST_KUBERNETES = "1.30.0"
HEADER = f"""# Annulus {VERSION}: the custom resources and the operator, with the default values of their charts.
#
#   kubectl apply --server-side -f install.yaml
#
# `kubectl delete -f install.yaml` also deletes all stores. See docs/install.md.
apiVersion: v1
kind: Namespace
metadata:
  name: {NAMESPACE}
  labels:
    pod-security.kubernetes.io/enforce: restricted
"""


def charts(release: Release) -> None:
    """Packages the charts with the names of the release's images, and renders install.yaml from those packages."""
    rendered = [HEADER]
    for name in CHARTS:
        chart = Path(shutil.copytree(ROOT / "charts" / name, release.scratch / name))
        if name == "annulus-operator":
            for values in (chart / "values.yaml", chart / "templates/_values.tpl"):
                write(values, replaced(values.read_text(), "repository: annulus/", f"repository: {release.registry}/"))
        run("helm", "package", chart, "--destination", release.folder)
        package = release.folder / f"{name}-{VERSION}.tgz"
        rendered.append(run("helm", "template", name, package, "--namespace", NAMESPACE, "--kube-version", OLDEST_KUBERNETES))
    # Helm does not manage these objects.
    helm_labels = re.compile(r"^ *(helm\.sh/chart: .*|app\.kubernetes\.io/managed-by: \"?Helm\"?)\n", re.MULTILINE)
    write(release.folder / "install.yaml", helm_labels.sub("", "".join(rendered)))


def krew(release: Release, archives: dict[str, Path]) -> None:
    """Writes the manifest of the kubectl plugin, for these architectures and their archives."""
    platforms = "".join(
        f"""  - selector:
      matchLabels: {{os: linux, arch: {architecture}}}
    uri: {release.download(archive)}
    sha256: "{sha256(archive)}"
    files:
    - {{from: "*/annulus", to: .}}
    - {{from: "*/LICENSE", to: .}}
    - {{from: "*/DEPENDENCIES.txt", to: .}}
    bin: annulus
"""
        for architecture, archive in archives.items()
    )
    homepage = f"  homepage: {release.homepage}\n" if release.homepage else ""
    manifest = f"""apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: annulus
spec:
  version: v{VERSION}
{homepage}  shortDescription: Inspect and manage Annulus stores
  description: {json.dumps(f"{SUMMARY}. The plugin shows the health of a store, opens its console, and makes and restores backups.")}
  platforms:
{platforms}"""
    write(release.folder / "krew.yaml", manifest)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        charts(Release(Path(folder), Path(folder), None, 0))
        print(Path(folder, "install.yaml").read_text(), end="")
