"""Replaces kubectl in the examples. It compares a command with the schemas in crds/, or lets the plugin parse it."""

import http.server
import json
import os
import re
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "kubernetes" / "monitoring"))

from helm_chart import parse_yaml as parse_yaml
from reused import until

TYPES = {"object": dict, "array": list, "string": str, "integer": int, "boolean": bool}


def validate(value: Any, schema: Any, path: str, is_partial: bool) -> None:
    """Applies a schema, except its CEL rules. A partial value may omit required fields, and remove fields with null."""
    if (value is None and is_partial) or schema.get("x-kubernetes-preserve-unknown-fields"):
        return
    types = (int, str) if schema.get("x-kubernetes-int-or-string") else (TYPES[schema["type"]],)
    assert type(value) in types, f"{path} has the wrong type: {value!r}"
    assert value in schema.get("enum", [value]), f"{path} can't be {value!r}"
    assert not isinstance(value, str) or re.search(schema.get("pattern", ""), value), f"{path} can't be {value!r}"
    size = value if isinstance(value, int) else len(value)
    for keyword, limit in schema.items():
        assert not (keyword.startswith("min") and size < limit or keyword.startswith("max") and size > limit), f"{path} violates {keyword}"
    if isinstance(value, list):
        for item in value:
            validate(item, schema["items"], f"{path}[]", is_partial)
    elif isinstance(value, dict):
        assert is_partial or value.keys() >= set(schema.get("required", [])), f"{path} needs {schema['required']}"
        for name, item in value.items():
            validate(item, field(schema, name), f"{path}.{name}", is_partial)


def field(schema: Any, *path: str) -> Any:
    for name in path:
        schema = schema.get("properties", {}).get(name, schema.get("additionalProperties"))
        assert schema, f"unknown field {name}"
    return schema


def resource(name: str, version: str = "v1alpha1") -> Any:
    """Returns a version of the definition with this kind or plural."""
    for definition in json.loads(Path(os.environ["DEFINITIONS"]).read_text()):
        names = definition["spec"]["names"]
        for served in definition["spec"]["versions"]:
            if name in (names["kind"], names["singular"], names["plural"]) and served["served"] and served["name"] == version:
                return served
    raise AssertionError(f"unknown resource {name} of {version}")


def apply(file: str, kind: str = "") -> None:
    """Validates our resources in a file. `kind` is for a fragment that does not name its own."""
    documents = parse_yaml(sys.stdin.read() if file == "-" else Path(file).read_text())
    ours = [document for document in documents if document.get("apiVersion", "annulus.dev/").startswith("annulus.dev/")]
    assert ours, f"{file} has none of our resources"
    for document in ours:
        version = document.get("apiVersion", "v1alpha1").removeprefix("annulus.dev/")
        schema = resource(document.get("kind", kind), version)["schema"]["openAPIV3Schema"]
        validate(document["spec"], field(schema, "spec"), "spec", is_partial="apiVersion" not in document)


def inspect(name: str, arguments: list[str]) -> None:
    """Checks the fields and conditions that the arguments name, and prints the columns of the resource."""
    served = resource(name)
    schema = served["schema"]["openAPIV3Schema"]
    for argument in arguments:
        if path := re.fullmatch(r"jsonpath=\{\.([\w.]+)\}(=.*)?", argument):
            field(schema, *path[1].split("."))
        elif argument.startswith("condition="):
            listed = field(schema, "status", "conditions")["description"]
            assert f"- {argument.removeprefix('condition=')}:" in listed, f"unknown {argument}"
        elif argument.startswith("{"):
            validate(json.loads(argument), schema, name, is_partial=True)
        elif argument.startswith("["):
            for change in json.loads(argument):
                validate(change["value"], field(schema, *change["path"].split("/")[1:]), change["path"], is_partial=False)
    print("NAME", *(column["name"].upper() for column in served["additionalPrinterColumns"] if not column.get("priority")))


def plugin(arguments: list[str]) -> None:
    """Runs the plugin against an API server that rejects all requests. It sends one only after it has accepted its arguments."""
    requests: list[str] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(self.path)
            self.send_error(403)

        do_POST = do_GET

    server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cluster = {"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
    context = {"name": "test", "context": {"cluster": "test"}}
    Path("kubeconfig").write_text(json.dumps({"clusters": [cluster], "contexts": [context], "current-context": "test"}))
    with subprocess.Popen(["kubectl-annulus", *arguments], env={**os.environ, "KUBECONFIG": "kubeconfig"}) as process:
        until("the plugin sends a request or exits", lambda: requests or process.poll() is not None)
        process.kill()
    assert requests, "the plugin has rejected its arguments"


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["annulus", *arguments]:
            plugin(arguments)
        case ["apply", "-f", *arguments]:
            apply(*arguments)
        case ["get" | "describe" | "wait" | "patch" | "delete", resources, *arguments]:
            for name in resources.split("/")[0].split(","):
                inspect(name, arguments)
        case _:
            sys.exit("the stand-in for kubectl does not know this command")
