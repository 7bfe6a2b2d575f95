"""The events of a watch, and a parser of server-sent events."""

import json
import re
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._errors import AnnulusError, Holder
from ._signals import raise_if_from_handler
from ._wire import read_item, to_text, unpack

MAX_EVENT_BYTES = 32 * 1024 * 1024
"""A value of 1 MiB can need 6 MiB in JSON."""
ID = re.compile(r"[!-~]+")
"""Ids are opaque, but a header must be able to contain them."""


@dataclass(frozen=True)
class PutEvent:
    """A key was written. `value` is `None` unless the watch has `values=True`. The other fields are those of `Item`."""

    id: str
    key: str
    value: bytes | None
    version: int
    ttl: float | None = None

    @property
    def text(self) -> str:
        """The value as text. Raises `UnicodeDecodeError` if it is not UTF-8, and `ValueError` if the event has no value."""
        if self.value is None:
            raise ValueError("the event has no value; open the watch with `values=True`")
        return self.value.decode()


@dataclass(frozen=True)
class DeleteEvent:
    """A key was deleted, or has expired. `version` is higher than the last version of the key."""

    id: str
    key: str
    version: int
    expired: bool


@dataclass(frozen=True)
class LockHolder(Holder):
    """A holder in a `LockEvent`. `mode` is `exclusive` or `shared`."""

    mode: str


@dataclass(frozen=True)
class LockEvent:
    """The holders of a lock have changed. A free lock has none."""

    id: str
    name: str
    holders: tuple[LockHolder, ...]


@dataclass(frozen=True)
class ProgressEvent:
    """The watch has returned all changes up to `id`."""

    id: str


@dataclass(frozen=True)
class ResetEvent:
    """The current state follows, up to the next `ProgressEvent`. Other keys no longer exist, and other locks are free."""

    id: str
    reason: str


Event = PutEvent | DeleteEvent | LockEvent | ProgressEvent | ResetEvent
"""Any event of a watch. A watch can continue after the `id` of each one."""


class Message(NamedTuple):
    """A complete server-sent event with its data as bytes. Absent fields are empty."""

    kind: str
    data: bytes
    id: str


class Parser:
    """Splits the bytes of one response into messages, in linear time."""

    def __init__(self) -> None:
        self._line = bytearray()
        self._is_after_return = False
        self._kind = self._id = ""
        self._data = bytearray()

    def feed(self, part: bytes) -> list[Message]:
        """Returns the messages that end in `part`. Raises `AnnulusError` if a message is too large."""
        # A line can end with CR LF, and a part can end between the two.
        rest = part.removeprefix(b"\n") if self._is_after_return else part
        self._is_after_return = part.endswith(b"\r")
        messages = []
        for piece in rest.splitlines(keepends=True):
            self._line += piece.rstrip(b"\r\n")
            if len(self._line) + len(self._data) > MAX_EVENT_BYTES:
                raise AnnulusError(f"an event is larger than the limit of {MAX_EVENT_BYTES} bytes; watch without `values`")
            if not piece.endswith((b"\r", b"\n")):
                break
            if self._line:
                self._end_line()
            elif self._kind or self._data or self._id:
                messages.append(Message(self._kind, bytes(self._data[:-1]), self._id))
                self._kind, self._data, self._id = "", bytearray(), ""
        return messages

    def _end_line(self) -> None:
        name, _, value = self._line.partition(b":")
        value, self._line = value.removeprefix(b" "), bytearray()
        if name == b"data":
            self._data += value + b"\n"
        elif name == b"event":
            self._kind = value.decode("utf-8", "replace")
        elif name == b"id":
            self._id = value.decode("utf-8", "replace")


def read_event(message: Message) -> Event | None:
    """Returns the event of a message, or `None` if its kind is unknown.

    Raises `AnnulusError` if the message is invalid. Skipping it would lose a change, and a new connection would send it again.
    """
    is_known = message.kind in ("put", "delete", "lock", "progress", "reset")
    try:
        if (is_known or message.id) and not ID.fullmatch(message.id):
            raise ValueError("the id is missing or invalid")
        return _read_fields(message, json.loads(message.data)) if is_known else None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise_if_from_handler(error)
        raise AnnulusError(f"the watch received an invalid event ({error}); check that the endpoint is an Annulus member") from error


def _read_fields(message: Message, fields: dict[str, Any]) -> Event:
    if message.kind == "put":
        item = read_item(fields)
        has_value = "value" in fields or "value_base64" in fields
        return PutEvent(message.id, item.key, item.value if has_value else None, item.version, item.ttl)
    if message.kind == "delete":
        return DeleteEvent(message.id, _read_name("key", fields), int(fields["version"]), bool(fields["expired"]))
    if message.kind == "lock":
        return LockEvent(message.id, _read_name("name", fields), tuple(map(_read_holder, fields["holders"])))
    if message.kind == "reset":
        return ResetEvent(message.id, str(fields["reason"]))
    return ProgressEvent(message.id)


def _read_name(field: str, fields: dict[str, Any]) -> str:
    name = unpack(field, fields)
    if name is None:
        raise ValueError(f"the field `{field}` is missing")
    return to_text(name)


def _read_holder(fields: dict[str, Any]) -> LockHolder:
    return LockHolder(str(fields.get("owner", "")), str(fields.get("description", "")), int(fields["token"]), str(fields["mode"]))
