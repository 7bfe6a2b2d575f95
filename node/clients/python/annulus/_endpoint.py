"""Addresses of members."""

import os
import re
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from ._arguments import wrong_type
from ._errors import InvalidRequest
from ._signals import raise_if_from_handler

DEFAULT = "127.0.0.1:7070"


class Endpoint(NamedTuple):
    """The address of a member, a sidecar or a service. `host` is ASCII."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> Endpoint:
        """Reads `host:port`, `http://host:port` or `https://host:port`."""
        if "@" in text:
            raise InvalidRequest("an endpoint cannot contain credentials; use `token_file`")
        try:
            parts = urlsplit(text if "://" in text else f"http://{text}")
            host, port = (parts.hostname or "").encode("idna").decode(), parts.port
            has_rest = parts.path not in ("", "/") or parts.query or parts.fragment
            if parts.scheme in ("http", "https") and re.fullmatch(r"[\w.:%-]+", host) and port and not has_rest:
                return cls(host, port)
        except ValueError as error:
            raise_if_from_handler(error)
        raise InvalidRequest(f"the endpoint `{text}` is invalid: it must be one host:port, such as {DEFAULT}")


def named_endpoints(arguments: Sequence[object]) -> list[str]:
    """Returns the endpoints that a client was given, or else those of the environment."""
    named = []
    for argument in arguments or (os.environ.get("ANNULUS_ENDPOINT") or DEFAULT).split(","):
        if not isinstance(argument, str):
            raise wrong_type("endpoints", argument, "separate strings, as in `Client(*endpoints)`")
        named.append(argument.strip())
    return named
