"""Invalid credentials and denied requests, without a store."""

import tempfile
import traceback
import unittest
from pathlib import Path
from typing import Any

from annulus import AccessDenied, Client, InvalidRequest, OutcomeUnknown, Unavailable

from .fake import LOST, Fake, Reply, ok, problem

DENIALS = [problem(401, "unauthenticated"), problem(403, "forbidden"), problem(400, "tls-required"), Reply(403, b"a proxy")]


class Credentials(unittest.TestCase):
    def test_a_denied_request_is_not_repeated(self) -> None:
        for denial in DENIALS:
            with Fake(denial, ok()) as fake, Client(fake.endpoint) as store:
                self.assertRaises(AccessDenied, store.put, "a", "1")

    def test_an_unknown_outcome_stays_unknown_after_a_denial(self) -> None:
        for denial in DENIALS:
            with Fake(*[LOST, denial] * 3) as fake, Client(fake.endpoint) as store:
                self.assertRaises(OutcomeUnknown, store.put, "a", "1")
                self.assertRaises(OutcomeUnknown, store.increment, "a")
                self.assertRaises(OutcomeUnknown, store.lock("a").acquire)

    def test_one_https_endpoint_prevents_plain_http_for_all(self) -> None:
        with Fake(ok()) as first, Fake(ok()) as second, Client(f"https://{first.endpoint}", second.endpoint, timeout=0.3) as store:
            self.assertRaises(Unavailable, store.put, "a", "1")
            self.assertEqual(first.count() + second.count(), 0)

    def test_invalid_settings_are_rejected_without_showing_the_token(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "file")
            file.write_text("SECRET\nSECRET")
            cases: list[tuple[str, dict[str, Any], str]] = [
                ("http://127.0.0.1:1", {"token_file": file}, "use https://"),
                ("https://a:SECRET@127.0.0.1:1", {}, "cannot contain credentials"),
                ("127.0.0.1:1", {"token_file": "SECRET"}, "cannot read the token file"),
                ("127.0.0.1:1", {"token_file": file}, "one line"),
                ("127.0.0.1:1", {"ca": file}, "CA file"),
                ("127.0.0.1:1", {"cert": file}, "needs both"),
                ("127.0.0.1:1", {"cert": file, "cert_key": file}, "and its key"),
            ]
            for endpoint, options, expected in cases:
                with self.assertRaisesRegex(InvalidRequest, expected) as caught:
                    Client(endpoint, **options)
                self.assertNotIn("SECRET", "".join(traceback.format_exception(InvalidRequest, caught.exception, None)))
