#!/usr/bin/env python3
"""Measures how much a sidecar delays pod startup, from the create request to the application's first log line.

    tests/measure/pod_start.py CLUSTER NODE IMAGE [TURNS]

CLUSTER is a StorageCluster in kubectl's namespace. NODE is a node that runs on this machine, as kind's do, because the pod reports the
uptime of its machine. IMAGE has a shell and is already on NODE.
"""

import json
import statistics
import subprocess
import sys
import time


def uptime() -> float:
    with open("/proc/uptime") as file:
        return float(file.read().split()[0])


def started(name: str, node: str, image: str, annotations: dict[str, str]) -> float:
    """Returns the seconds from the create request to the application's first log line."""
    container = {"name": "application", "image": image, "imagePullPolicy": "Never", "command": ["sh", "-c", "cat /proc/uptime"]}
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"nodeName": node, "restartPolicy": "Never", "containers": [container]},
    }
    began = uptime()
    subprocess.run(["kubectl", "create", "--filename", "-"], input=json.dumps(pod), text=True, check=True, stdout=subprocess.DEVNULL)
    logs = ["kubectl", "logs", name, "--container", "application"]
    until = time.monotonic() + 60
    output = ""
    while not output.strip():
        assert time.monotonic() < until, f"pod {name} logged nothing for a minute"
        time.sleep(0.2)
        # It fails until the container has started.
        output = subprocess.run(logs, check=False, capture_output=True, text=True).stdout
    subprocess.run(["kubectl", "delete", "pod", name, "--wait=false"], check=True, stdout=subprocess.DEVNULL)
    return float(output.split()[0]) - began


def main() -> None:
    cluster, node, image = sys.argv[1:4]
    turns = int(sys.argv[4]) if len(sys.argv) > 4 else 10
    plain, injected = [], []
    for turn in range(turns):
        plain.append(started(f"plain-{turn}", node, image, {}))
        # The kubelet polls its pods once per second. Vary the delay to sample different points of that cycle.
        time.sleep(0.37 * (turn % 5))
        injected.append(started(f"injected-{turn}", node, image, {"annulus.dev/inject": cluster}))
        print(f"{plain[-1]:.2f} s, with a sidecar {injected[-1]:.2f} s", flush=True)
    medians = statistics.median(plain), statistics.median(injected)
    print(f"medians {medians[0]:.2f} and {medians[1]:.2f} s: {medians[1] - medians[0]:.2f} s more")


if __name__ == "__main__":
    main()
