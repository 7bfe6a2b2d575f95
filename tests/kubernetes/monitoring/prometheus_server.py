"""Runs Prometheus with a configuration, or with the monitors and alerts of the chart.

It converts a PodMonitor or a ServiceMonitor to a scrape job as the Prometheus operator does, and rejects fields that it does not know.
Debian's Prometheus can't discover targets in Kubernetes, so it gets them in files, with the labels of that discovery.
"""

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from commands import Json, fetch, start
from helm_chart import Chart
from kubelet import own_container, port_number, selected
from kubernetes_api import Api
from reused import until

URL = "http://127.0.0.1:9090"
ENDPOINT_FIELDS = {"port", "path", "interval", "scheme", "tlsConfig", "authorization", "honorLabels", "relabelings", "metricRelabelings"}
SPEC_FIELDS = {"selector", "namespaceSelector", "jobLabel", "endpoints", "podMetricsEndpoints"}


def label_name(name: str) -> str:
    return re.sub(r"\W", "_", name)


def relabelling(rules: list[Json]) -> list[Json]:
    return [{re.sub("[A-Z]", lambda letter: f"_{letter[0].lower()}", key): value for key, value in rule.items()} for rule in rules]


def copy_label(source: str, target: str) -> Json:
    return {"source_labels": [f"__meta_kubernetes_{source}"], "target_label": target}


class Monitor:
    """A PodMonitor or a ServiceMonitor with one endpoint."""

    def __init__(self, resource: Json, api: Api, folder: Path) -> None:
        self._api, self._spec, self._namespace = api, resource["spec"], resource["metadata"]["namespace"]
        self._has_services = resource["kind"] == "ServiceMonitor"
        (self._endpoint,) = self._spec["endpoints" if self._has_services else "podMetricsEndpoints"]
        assert self._endpoint.keys() <= ENDPOINT_FIELDS and self._spec.keys() <= SPEC_FIELDS, resource
        self._name = f"{resource['kind']}/{self._namespace}/{resource['metadata']['name']}"
        self._file = folder / f"{label_name(self._name)}.json"

    def job(self) -> Json:
        endpoint = self._endpoint
        rules = [copy_label("namespace", "namespace"), copy_label("pod_name", "pod"), copy_label("pod_container_name", "container")]
        if self._has_services:
            rules += [copy_label("service_name", "service"), copy_label("service_name", "job")]
        else:
            rules += [copy_label(f"pod_label_{label_name(self._spec['jobLabel'])}", "job")]
        rules += [{"target_label": "endpoint", "replacement": endpoint["port"]}]
        job = {
            "job_name": self._name,
            "file_sd_configs": [{"files": [str(self._file)]}],
            "scrape_interval": endpoint["interval"],
            "metrics_path": endpoint["path"],
            "scheme": endpoint.get("scheme", "http"),
            "honor_labels": endpoint.get("honorLabels", False),
            "relabel_configs": rules + relabelling(endpoint.get("relabelings", [])),
            "metric_relabel_configs": relabelling(endpoint.get("metricRelabelings", [])),
        }
        if tls := endpoint.get("tlsConfig"):
            ((kind, reference),) = tls["ca"].items()
            ca = self._file.with_suffix(".crt")
            ca.write_text(self._read(kind[0].upper() + kind[1:], reference))
            job["tls_config"] = {"server_name": tls["serverName"], "ca_file": str(ca)}
        if authorization := endpoint.get("authorization"):
            job["authorization"] = {"type": authorization["type"], "credentials": self._read("Secret", authorization["credentials"])}
        return job

    def _read(self, kind: str, reference: Json) -> str:
        return self._api.files(kind, self._namespace, reference["name"])[reference["key"]]

    def discover(self) -> None:
        text = json.dumps(list(self._targets()))
        if not self._file.exists() or self._file.read_text() != text:
            self._file.with_suffix(".new").write_text(text)
            self._file.with_suffix(".new").replace(self._file)

    def _targets(self) -> Iterator[Json]:
        pods = [pod for pod in self._api.all("Pod") if pod["status"].get("phase") == "Running"]
        scope, labels = self._spec.get("namespaceSelector", {}), self._spec["selector"]["matchLabels"]
        for namespace in [None] if scope.get("any") else scope.get("matchNames", [self._namespace]):
            if not self._has_services:
                yield from (self._target(pod, self._endpoint["port"], {}) for pod in selected(pods, namespace, labels))
                continue
            for service in selected(self._api.all("Service"), namespace, labels):
                for port in (port for port in service["spec"]["ports"] if port["name"] == self._endpoint["port"]):
                    for pod in selected(pods, service["metadata"]["namespace"], service["spec"]["selector"]):
                        yield self._target(pod, port["targetPort"], {"service_name": service["metadata"]["name"]})

    def _target(self, pod: Json, port: str, more: dict[str, str]) -> Json:
        container, metadata = own_container(pod), pod["metadata"]
        assert container, f"{self._name} selects the pod {metadata['name']}"
        labels = {
            "namespace": metadata["namespace"],
            "pod_name": metadata["name"],
            "pod_node_name": pod["spec"]["nodeName"],
            "pod_container_name": container["name"],
            **{f"pod_label_{label_name(name)}": value for name, value in metadata["labels"].items()},
            **more,
        }
        address = f"{pod['status']['podIP']}:{port_number(container, port)}"
        return {"targets": [address], "labels": {f"__meta_kubernetes_{name}": value for name, value in labels.items()}}


class Prometheus:
    """Alerts fire as soon as their expression is true. test_rules.py checks their delays."""

    def __init__(self, settings: Json, alerts: list[Json], folder: Path) -> None:
        """`settings` has the scrape jobs, and names one rules file. Its paths start at `folder`."""
        (rules,), configuration = settings["rule_files"], folder / "prometheus.json"
        (folder / rules).write_text(json.dumps({"groups": [{"name": "annulus", "rules": [{**rule, "for": "0s"} for rule in alerts]}]}))
        configuration.write_text(json.dumps({"global": {"evaluation_interval": "1s", "scrape_interval": "1s"}, **settings}))
        self.started = time.time()
        options = [
            f"--config.file={configuration}",
            f"--storage.tsdb.path={folder}/samples",
            f"--web.listen-address={URL.removeprefix('http://')}",
        ]
        self.process = start(["prometheus", *options], folder / "prometheus.log", {})
        until("Prometheus is ready", lambda: fetch("GET", f"{URL}/-/ready").is_success)

    def get(self, path: str, parameters: Json | None = None) -> Any:
        reply = fetch("GET", f"{URL}/api/v1/{path}?{urlencode(parameters or {})}")
        assert reply.is_success, f"{parameters}: {reply}"
        return reply.json()["data"]

    def query(self, query: str, at: float | None = None) -> list[Json]:
        return list(self.get("query", {"query": query, "time": at or time.time()})["result"])

    def history(self, query: str) -> list[Json]:
        """Returns the series that have had a number since the start."""
        result = self.get("query_range", {"query": query, "start": self.started, "end": time.time(), "step": 1})["result"]
        return [series for series in result if any(value not in ("NaN", "+Inf", "-Inf") for _, value in series["values"])]

    def alerts(self) -> list[Json]:
        return list(self.get("alerts")["alerts"])


class ChartPrometheus(Prometheus):
    def __init__(self, chart: Chart, api: Api, folder: Path) -> None:
        self._monitors = [Monitor(resource, api, folder) for resource in chart.all("PodMonitor") + chart.all("ServiceMonitor")]
        self.discover()
        settings = {"rule_files": ["rules.json"], "scrape_configs": [monitor.job() for monitor in self._monitors]}
        super().__init__(settings, chart.alerts, folder)

    def discover(self) -> None:
        for monitor in self._monitors:
            monitor.discover()
