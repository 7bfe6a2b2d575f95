"""The simulated cluster with the operator, and without a store."""

import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path

from commands import Json, run
from helm_chart import NAMESPACE, RELEASE, Chart
from kubelet import Kubelet, isolate
from kubernetes_api import Api


class Cluster:
    """Everything runs until `stack` is closed."""

    def __init__(self, stack: ExitStack, values: Json, namespaces: list[str]) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="annulus-"))
        stack.callback(shutil.rmtree, self.folder)
        isolate(self.folder)
        stack.callback(run, "umount", "--lazy", "/etc/hosts")
        self.chart, self.api = Chart(values), Api(self.folder)
        stack.callback(self.api.process.wait)
        stack.callback(self.api.process.kill)
        self.kubelet = Kubelet(self.api, self.folder)
        stack.callback(self.kubelet.stop)
        for namespace in (NAMESPACE, *namespaces):
            self.api.create("Namespace", None, namespace)
        for item in self.chart.objects:
            if item["kind"] in ("Service", "Secret", "MutatingWebhookConfiguration"):
                self.api.create(item["kind"], item["metadata"].get("namespace"), item["metadata"]["name"], item)
        deployment = self.chart.only("Deployment")["spec"]
        for number in range(deployment["replicas"]):
            self.api.create("Pod", NAMESPACE, f"{RELEASE}-{number}", deployment["template"])
