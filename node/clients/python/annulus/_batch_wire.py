"""Converts single requests into the items of `POST /v1/batch`, and its lines into single responses."""

import json
import math
from typing import Any

from ._http import Message, Response
from ._wire import pack, unpack

MAX_SHARED_BYTES = 16 * 1024
"""A larger value gets its own request, so that it delays no other item."""


def to_item(key: bytes, message: Message) -> dict[str, Any]:
    """Returns the item that has the same effect as a get, a put or a delete."""
    headers, fields = message.headers, pack("key", key)
    for parameter in message.target.partition("?")[2].split("&"):
        name, _, value = parameter.partition("=")
        fields.update({name: value} if value == "keep" else {f"{name}_ms": int(value.removesuffix("ms"))})
    if message.method == "GET":
        fields["max_value_bytes"] = MAX_SHARED_BYTES
    if message.method == "PUT":
        fields.update(pack("value", message.body))
    if "If-Match" in headers:
        fields["if_version"] = int(headers["If-Match"].strip('"'))
    if "If-None-Match" in headers:
        fields["if_exists"] = False
    if "Annulus-Fence" in headers:
        fields["fence"] = headers["Annulus-Fence"]
    if "Idempotency-Key" in headers:
        fields["idempotency_key"] = headers["Idempotency-Key"]
    if "Idempotency-Age" in headers:
        fields["idempotency_age_ms"] = int(headers["Idempotency-Age"].removesuffix("ms"))
    return {message.method.lower(): fields}


def read_line(line: bytes) -> tuple[int, Response | None]:
    """Returns the index of an item and its response, which is `None` if the value was omitted.

    Raises `ValueError`, `KeyError`, `TypeError` or `AttributeError` if the line has another form.
    """
    fields = json.loads(line)
    index, status, problem = int(fields["index"]), int(fields["status"]), fields.get("problem")
    if fields.get("value_omitted"):
        return index, None
    body = unpack("value", fields) if problem is None else json.dumps(problem).encode()
    if body is None and status == 200:
        raise ValueError("the line has no value")
    version, headers = fields.get("version") if problem is None else problem.get("current_version"), {}
    if version is not None:
        headers["etag"] = f'"{version}"'
    if "ttl_ms" in fields:
        headers["annulus-ttl"] = f"{fields['ttl_ms']}ms"
    if "leader" in fields:
        headers["annulus-leader"] = str(fields["leader"])
    if "retry_after_ms" in fields:
        headers["retry-after"] = str(math.ceil(fields["retry_after_ms"] / 1000))
    return index, Response(status, headers, body or b"", 0)
