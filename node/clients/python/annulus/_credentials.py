"""The CA bundle, the client certificate and the token, which are read again when their files change. Errors never contain the token."""

from __future__ import annotations

import contextlib
import os
import re
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar, Union

from ._errors import InvalidRequest

T = TypeVar("T")
File = Union[str, "os.PathLike[str]", None]


class Credentials:
    """The TLS settings and the token of a client. `context` is `None` for plain HTTP, and there is no token then."""

    def __init__(self, endpoints: Sequence[str], ca: File, token_file: File, cert: File, cert_key: File) -> None:
        if cert and token_file is None:
            # Members prefer a token, so one from the environment would replace the identity that the caller chose.
            token_file = ""
        ca_path, token_path = _path(ca, "ANNULUS_CA"), _path(token_file, "ANNULUS_TOKEN_FILE")
        cert_path, key_path = _path(cert, "ANNULUS_CERT"), _path(cert_key, "ANNULUS_CERT_KEY")
        if bool(cert_path) != bool(key_path):
            raise InvalidRequest("a client certificate needs both `cert` and `cert_key`")
        schemes = {text.partition("://")[0].lower() for text in endpoints}
        uses_tls = "https" in schemes or any((ca_path, token_path, cert_path))
        if uses_tls and "http" in schemes:
            raise InvalidRequest("an http:// endpoint cannot be combined with a CA, credentials or https:// endpoints; use https://")
        self.context = _Reloaded(_read_context, ca_path, cert_path, key_path) if uses_tls else None
        self.token = _Reloaded(_read_token, token_path) if token_path else None


class _Reloaded(Generic[T]):
    """A value that is read from files. It has no lock, so that it works after a `fork`."""

    def __init__(self, read: Callable[..., T], *paths: str) -> None:
        self._read = read
        self._paths = paths
        self._loaded = (self._stamps(), read(*paths))

    def current(self) -> T:
        """Returns the last valid value. During a rotation, a file can be missing or incomplete."""
        stamps = self._stamps()
        if stamps != self._loaded[0]:
            with contextlib.suppress(InvalidRequest):
                self._loaded = (stamps, self._read(*self._paths))
        return self._loaded[1]

    def _stamps(self) -> list[tuple[int, int, int]]:
        try:
            return [(status.st_ino, status.st_mtime_ns, status.st_size) for status in map(os.stat, filter(None, self._paths))]
        except OSError:
            return []


def _path(given: File, variable: str) -> str:
    return os.environ.get(variable, "") if given is None else os.fspath(given)


def _read_token(path: str) -> str:
    try:
        token = Path(path).read_bytes().strip()
    except OSError as error:
        # The path is left out, because the caller may have passed the token in its place.
        raise InvalidRequest(f"cannot read the token file: {error.strerror}") from None
    if not re.fullmatch(rb"[!-~]+", token):
        raise InvalidRequest(f"the token file {path} must contain one line of ASCII characters without spaces")
    return token.decode()


def _read_context(ca: str, cert: str, cert_key: str) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=ca or None)
    except OSError as error:
        raise InvalidRequest(f"cannot read the CA file {ca}: {error}") from error
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if cert:
        try:
            # Without a password, OpenSSL would prompt for the password of an encrypted key.
            context.load_cert_chain(cert, cert_key, password="")
        except OSError as error:
            raise InvalidRequest(f"cannot read the client certificate {cert} and its key: {error}") from error
    return context
