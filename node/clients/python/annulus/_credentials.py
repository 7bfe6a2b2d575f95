"""The CA bundle, the client certificate and the token, which are read again when their files change. Errors never contain the token."""

import base64
import codecs
import contextlib
import os
import re
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path

from ._arguments import wrong_type
from ._errors import InvalidRequest
from ._signals import raise_if_from_handler

File = str | os.PathLike[str] | None

CERTIFICATE = re.compile(rb"^-----BEGIN CERTIFICATE-----(.*?)(-----END CERTIFICATE-----|\Z)", re.MULTILINE | re.DOTALL)
OPENSSL_CERTIFICATE = re.compile(rb"^-----BEGIN (TRUSTED|X509) CERTIFICATE-----", re.MULTILINE)


class Credentials:
    """The TLS settings and the token of a client. `context` is `None` for plain HTTP, and there is no token then."""

    def __init__(self, endpoints: Sequence[str], ca: File, token_file: File, cert: File, cert_key: File) -> None:
        if cert and token_file is None:
            # Members prefer a token, so one from the environment would replace the identity that the caller chose.
            token_file = ""
        ca_path, token_path = _path("ca", ca, "ANNULUS_CA"), _path("token_file", token_file, "ANNULUS_TOKEN_FILE")
        cert_path, key_path = _path("cert", cert, "ANNULUS_CERT"), _path("cert_key", cert_key, "ANNULUS_CERT_KEY")
        if bool(cert_path) != bool(key_path):
            raise InvalidRequest("a client certificate needs both `cert` and `cert_key`")
        schemes = {text.partition("://")[0].lower() for text in endpoints}
        uses_tls = "https" in schemes or any((ca_path, token_path, cert_path))
        if uses_tls and "http" in schemes:
            raise InvalidRequest("an http:// endpoint cannot be combined with a CA, credentials or https:// endpoints; use https://")
        self.context = _Reloaded(_read_context, ca_path, cert_path, key_path) if uses_tls else None
        self.token = _Reloaded(_read_token, token_path) if token_path else None


class _Reloaded[T]:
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
        except OSError as error:
            raise_if_from_handler(error)
            return []


def _path(name: str, given: File, variable: str) -> str:
    if given is not None and not isinstance(given, (str, bytes, os.PathLike)):
        raise wrong_type(name, given, "the path of a file")
    return os.environ.get(variable, "") if given is None else os.fsdecode(given)


def _read_token(path: str) -> str:
    try:
        token = Path(path).read_bytes().strip()
    except OSError as error:
        raise_if_from_handler(error)
        # The path is left out, because the caller may have passed the token in its place.
        raise InvalidRequest(f"cannot read the token file: {error.strerror}") from None
    if not re.fullmatch(rb"[!-~]+", token):
        raise InvalidRequest(f"the token file {path} must contain one line of ASCII characters without spaces")
    return token.decode()


def _read_context(ca: str, cert: str, cert_key: str) -> ssl.SSLContext:
    try:
        context = _trust_only(ca) if ca else ssl.create_default_context()
    except (OSError, ValueError) as error:
        raise_if_from_handler(error)
        raise InvalidRequest(f"cannot read the CA file {ca}: {error}") from error
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if cert:
        try:
            # Without a password, OpenSSL would prompt for the password of an encrypted key.
            context.load_cert_chain(cert, cert_key, password="")
        except OSError as error:
            raise_if_from_handler(error)
            raise InvalidRequest(f"cannot read the client certificate {cert} and its key: {error}") from error
    return context


def _trust_only(ca: str) -> ssl.SSLContext:
    """Returns a context that accepts the same CA files as the command line. The default context has stricter rules."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # A CA of the file needs no root above it.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    content = Path(ca).read_bytes().removeprefix(codecs.BOM_UTF8).replace(b"\r", b"\n")
    blocks = CERTIFICATE.findall(content)
    if OPENSSL_CERTIFICATE.search(content):
        context.load_verify_locations(cafile=ca)
    elif not blocks:
        raise ValueError("it has no line `-----BEGIN CERTIFICATE-----`; it must be PEM")
    for encoded, end in blocks:
        if not end:
            raise ValueError("a certificate in it is truncated")
        context.load_verify_locations(cadata=base64.b64decode(b"".join(encoded.split()), validate=True))
    return context
