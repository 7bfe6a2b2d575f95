"""Conversions between values of Python and the forms that the HTTP API uses."""

import base64
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

Data = str | bytes | bytearray | memoryview
"""Keys and values: text is sent as UTF-8."""


@dataclass(frozen=True)
class Item:
    """A key as the store returned it.

    `ttl` is the remaining time in seconds. It is `None` if the key does not expire, and for keys that a transaction has read.

    A key that is not UTF-8 has its other bytes as surrogate escapes, as file names in Python. So `key` can always be used in
    other calls.
    """

    key: str
    value: bytes
    version: int
    ttl: float | None = None

    @property
    def text(self) -> str:
        """The value as text. Raises `UnicodeDecodeError` if it is not UTF-8."""
        return self.value.decode()


@dataclass(frozen=True)
class Listing:
    """The keys with a prefix, in the order of their bytes. A watch with `after=id` receives every later change."""

    items: list[Item]
    id: str


def to_text(data: bytes) -> str:
    """Returns the text form of a key."""
    return data.decode("utf-8", "surrogateescape")


def segment(data: bytes) -> str:
    """Encodes one segment of a path or a value of a query."""
    return quote(data, safe="")


def key_path(key: bytes) -> str:
    """Returns the path of a key. Its slashes stay, for readable logs."""
    return "/v1/kv/" + quote(key, safe="/")


def pack(name: str, data: bytes) -> dict[str, Any]:
    """Returns a JSON field: `name` with text, or `name_base64` if the data is not UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def unpack(name: str, fields: dict[str, Any]) -> bytes | None:
    """Returns the data of a JSON field that `pack` describes, or `None` if it is absent or null."""
    if isinstance(fields.get(name), str):
        return str(fields[name]).encode()
    encoded = fields.get(f"{name}_base64")
    return base64.b64decode(encoded, validate=True) if isinstance(encoded, str) else None


def read_item(fields: dict[str, Any]) -> Item:
    """Reads an entry of a listing. Raises `ValueError` or `KeyError` if it has another form."""
    key, ttl = unpack("key", fields), fields.get("ttl_ms")
    if key is None:
        raise ValueError("an item has no key")
    value = unpack("value", fields) or b""
    return Item(to_text(key), value, int(fields["version"]), None if ttl is None else ttl / 1000)
