"""Invalid credentials, without a store."""

import tempfile
import traceback
import unittest
from pathlib import Path
from typing import Any

from annulus import Client, InvalidRequest, Unavailable

from .fake import Fake, ok


class Credentials(unittest.TestCase):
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
