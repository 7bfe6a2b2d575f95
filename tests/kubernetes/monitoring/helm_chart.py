"""Renders the operator's chart, and reads its rules file."""

import json
import tempfile
from pathlib import Path

from commands import Json, run
from reused import ROOT

RELEASE, NAMESPACE = "annulus-operator", "annulus-system"
RULES_FILE = ROOT / "charts" / "annulus-operator" / "rules" / "annulus.rules.yaml"

# Python can't read YAML without a package, so a second chart converts it.
TO_JSON = """
{{- $items := list }}
{{- range splitList "\\n---\\n" (.Files.Get "objects.yaml") }}{{ $items = append $items (fromYaml .) }}{{ end }}
{{ toJson (dict "items" $items) }}
"""


def parse_yaml(documents: str) -> list[Json]:
    with tempfile.TemporaryDirectory(prefix="annulus-") as name:
        chart = Path(name)
        (chart / "templates").mkdir()
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: to-json, version: 1.0.0}")
        (chart / "objects.yaml").write_text(documents)
        (chart / "templates" / "json.yaml").write_text(TO_JSON)
        output = run("helm", "template", chart).decode()
    objects = [item for item in json.loads(output[output.index("{") :])["items"] if item]
    assert not any("Error" in item for item in objects), objects
    return objects


def plain_rules() -> dict[str, list[Json]]:
    """Returns the rules of the file by their group."""
    (content,) = parse_yaml(RULES_FILE.read_text())
    return {group["name"]: group["rules"] for group in content["groups"]}


class Chart:
    """The objects of a release."""

    def __init__(self, values: Json) -> None:
        options = ["--namespace", NAMESPACE, "--kube-version", "1.34.0", "--values", "-"]
        output = run("helm", "template", RELEASE, ROOT / "charts" / "annulus-operator", *options, given=json.dumps(values).encode())
        self.objects = parse_yaml(output.decode())

    def all(self, kind: str) -> list[Json]:
        return [item for item in self.objects if item["kind"] == kind]

    def only(self, kind: str) -> Json:
        (item,) = self.all(kind)
        return item

    @property
    def alerts(self) -> list[Json]:
        return [rule for group in self.only("PrometheusRule")["spec"]["groups"] for rule in group["rules"]]

    @property
    def dashboards(self) -> list[Json]:
        return [json.loads(text) for item in self.all("ConfigMap") for text in item["data"].values()]
