"""Runs the pods and Jobs of the simulated cluster as local processes.

The tests have their own network, in which all addresses of pods and Services are local. A program listens on the address of its pod
instead of `[::]`, and gets local folders instead of its mount paths. Each claim is a small file system in memory.
"""

import os
import re
import signal
import socket
import subprocess
import threading
import time
from functools import cache
from pathlib import Path

from commands import Json, fetch, run, start
from kubernetes_api import Api
from reused import store_program

PROGRAMS = {"annulus/operator": "annulus-operator", "annulus/node": "annulus"}
CLAIM_BYTES = 1 << 30
HOSTS_BYTES = 16 * 1024
STEP_SECONDS = 0.5


@cache
def start_network() -> None:
    """Sets up the network, once for all tests."""
    is_new_network = "UP" not in run("ip", "link", "show").decode()
    assert os.getpid() == 1 and is_new_network, "these tests need their own namespaces; see tests/kubernetes/monitoring/README.md"
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", "10.0.0.1/8", "dev", "lo")


def isolate(folder: Path) -> None:
    """Sets up the network and the host names."""
    start_network()
    (folder / "hosts").touch()
    run("mount", "--bind", folder / "hosts", "/etc/hosts")


def own_container(pod: Json) -> Json | None:
    """Returns the container with a program of this project."""
    containers = [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]
    return next((container for container in containers if container["image"].split(":")[0] in PROGRAMS), None)


def port_number(container: Json, port: int | str) -> int:
    return port if isinstance(port, int) else next(int(it["containerPort"]) for it in container["ports"] if it["name"] == port)


class Kubelet:
    def __init__(self, api: Api, folder: Path) -> None:
        self._api, self._folder = api, folder
        # By the uid of their pod.
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._listeners: dict[str, socket.socket] = {}
        self._started_jobs: set[str] = set()
        # Programs whose pod name starts with one of these are killed, and stay down.
        self.down: frozenset[str] = frozenset()
        # These variables replace those of the pods that have them.
        self.variables: dict[str, str] = {}
        self.error: BaseException | None = None
        self._is_stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._is_stopping.set()
        self._thread.join()
        for process in self._processes.values():
            process.kill()
            process.wait()
        for listener in self._listeners.values():
            listener.close()
        for claim in self._folder.glob("claim-*"):
            run("umount", claim)

    def claim(self, name: str) -> Path:
        path = self._folder / f"claim-{name}"
        if not path.exists():
            path.mkdir()
            run("mount", "-t", "tmpfs", "-o", f"size={CLAIM_BYTES}", "tmpfs", path)
        return path

    def pause(self, pod: Json, seconds: float) -> None:
        """Stops the program of a pod for this time."""
        process = self._processes[pod["metadata"]["uid"]]
        process.send_signal(signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:
            process.send_signal(signal.SIGCONT)

    def _run(self) -> None:
        try:
            while not self._is_stopping.wait(STEP_SECONDS):
                self._step()
        except BaseException as error:
            self.error = error

    def _step(self) -> None:
        self._start_jobs()
        pods = [pod for pod in self._api.all("Pod") if pod["status"].get("phase") == "Running"]
        self._publish_services(pods)
        for uid in self._processes.keys() - {pod["metadata"]["uid"] for pod in pods}:
            process = self._processes.pop(uid)
            process.kill()
            process.wait()
        for pod in pods:
            container = own_container(pod)
            is_ready = container is None or (self._keep_running(pod, container) and self._probe(pod, container))
            marker = self._api.ready_pods / pod["metadata"]["name"]
            if is_ready:
                marker.touch()
            else:
                marker.unlink(missing_ok=True)

    def _start_jobs(self) -> None:
        for job in self._api.all("Job"):
            name, uid, template = job["metadata"]["name"], job["metadata"]["uid"], job["spec"]["template"]
            if uid not in self._started_jobs:
                self._started_jobs.add(uid)
                owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}
                pod = {"metadata": {**template["metadata"], "ownerReferences": [owner]}, "spec": template["spec"]}
                self._api.create("Pod", job["metadata"]["namespace"], f"{name}-{len(self._started_jobs)}", pod)

    def _publish_services(self, pods: list[Json]) -> None:
        """Resolves the name of a Service to its pods. Its own address only accepts connections, which the operator checks."""
        lines = ["127.0.0.1 localhost"]
        for service in self._api.all("Service"):
            spec, namespace = service["spec"], service["metadata"]["namespace"]
            name = f"{service['metadata']['name']}.{namespace}.svc"
            for pod in selected(pods, namespace, spec["selector"]):
                lines.append(f"{pod['status']['podIP']} {name}")
                lines.append(f"{pod['status']['podIP']} {pod['metadata']['name']}.{name}")
            if spec["clusterIP"] != "None" and spec["clusterIP"] not in self._listeners:
                self._listeners[spec["clusterIP"]] = socket.create_server((spec["clusterIP"], spec["ports"][0]["port"]))
        # A mounted file can't be replaced. One write of a constant size never leaves it empty.
        with (self._folder / "hosts").open("r+b", buffering=0) as hosts:
            hosts.write("\n".join(lines).ljust(HOSTS_BYTES, "\n").encode())

    def _keep_running(self, pod: Json, container: Json) -> bool:
        """Starts, restarts or kills the program of a pod. Returns whether it runs."""
        uid, process = pod["metadata"]["uid"], self._processes.get(pod["metadata"]["uid"])
        if pod["metadata"]["name"].startswith(tuple(self.down)):
            if process:
                process.kill()
                process.wait()
            return False
        if process and process.poll() is not None and pod["spec"].get("restartPolicy") == "Never":
            self._end_job(pod, container, process.returncode)
            return False
        paths = self._mount(pod, container)
        if paths is not None and (not process or process.poll() is not None):
            self._processes[uid] = self._start(pod, container, paths)
        return paths is not None

    def _mount(self, pod: Json, container: Json) -> dict[str, str] | None:
        """Updates the volumes. Returns the local path of each mount path, or `None` while a Secret or a ConfigMap is missing."""
        namespace, paths = pod["metadata"]["namespace"], {}
        for mount in container.get("volumeMounts", []):
            volume = next(volume for volume in pod["spec"]["volumes"] if volume["name"] == mount["name"])
            if claim := volume.get("persistentVolumeClaim"):
                paths[mount["mountPath"]] = str(self.claim(claim["claimName"]))
                continue
            folder = self._folder / f"{pod['metadata']['uid']}-{mount['name']}"
            folder.mkdir(exist_ok=True)
            paths[mount["mountPath"]] = str(folder)
            for source in volume.get("projected", {}).get("sources", [volume]):
                if token := source.get("serviceAccountToken"):
                    if not (folder / token["path"]).exists():
                        account = pod["spec"].get("serviceAccountName", "default")
                        (folder / token["path"]).write_text(self._api.token(namespace, account, token["audience"]))
                elif reference := source.get("secret") or source.get("configMap"):
                    kind = "Secret" if "secret" in source else "ConfigMap"
                    files = self._api.files(kind, namespace, reference.get("secretName") or reference["name"])
                    if not files:
                        return None
                    for name, text in files.items():
                        (folder / "new").write_text(text)
                        (folder / "new").replace(folder / name)
        return paths

    def _start(self, pod: Json, container: Json, paths: dict[str, str]) -> subprocess.Popen[bytes]:
        metadata = pod["metadata"]
        replacements = {**paths, "[::]": pod["status"]["podIP"], "/dev/termination-log": str(self._folder / f"{metadata['uid']}.result")}
        pattern = re.compile("|".join(map(re.escape, sorted(replacements, key=len, reverse=True))))

        def local(text: str) -> str:
            return pattern.sub(lambda match: replacements[match[0]], text)

        def value(variable: Json) -> str:
            field = variable.get("valueFrom", {}).get("fieldRef")
            return str(metadata[field["fieldPath"].removeprefix("metadata.")]) if field else local(variable.get("value", ""))

        variables = {variable["name"]: self.variables.get(variable["name"], value(variable)) for variable in container.get("env", [])}
        program = store_program().with_name(PROGRAMS[container["image"].split(":")[0]])
        arguments = [local(word) for word in container.get("command", [])[1:] + container.get("args", [])]
        variables |= {"KUBECONFIG": str(self._api.kubeconfig), "ANNULUS_LANES": "1"}
        return start([str(program), *arguments], self._folder / f"{metadata['name']}.log", variables)

    def _probe(self, pod: Json, container: Json) -> bool:
        probe = container.get("readinessProbe", {}).get("httpGet")
        return (
            not probe or fetch("GET", f"http://{pod['status']['podIP']}:{port_number(container, probe['port'])}{probe['path']}").is_success
        )

    def _end_job(self, pod: Json, container: Json, exit_code: int) -> None:
        metadata, now = pod["metadata"], time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        result = self._folder / f"{metadata['uid']}.result"
        ended = {"exitCode": exit_code, "finishedAt": now, "message": result.read_text() if result.exists() else ""}
        status = {"name": container["name"], "image": container["image"], "ready": False, "restartCount": 0, "state": {"terminated": ended}}
        phase, condition = ("Failed", "Failed") if exit_code else ("Succeeded", "Complete")
        self._api.patch("Pod", metadata["namespace"], metadata["name"], {"status": {"phase": phase, "containerStatuses": [status]}})
        conditions = [{"type": condition, "status": "True", "lastTransitionTime": now}]
        self._api.patch("Job", metadata["namespace"], metadata["ownerReferences"][0]["name"], {"status": {"conditions": conditions}})


def selected(objects: list[Json], namespace: str | None, labels: dict[str, str]) -> list[Json]:
    """Returns the objects with these labels, in one namespace or in all."""
    return [
        item
        for item in objects
        if namespace in (None, item["metadata"]["namespace"]) and labels.items() <= item["metadata"].get("labels", {}).items()
    ]
