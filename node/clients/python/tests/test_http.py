"""The parser of responses."""

import unittest

from annulus._http import MAX_HEAD_BYTES, InvalidHttp, ResponseParser

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


def parse(response: bytes, size: int, method: str = "GET") -> ResponseParser:
    parser = ResponseParser(method)
    for first in range(0, len(response), size):
        parser.feed(response[first : first + size])
    if not parser.is_complete:
        parser.feed(b"")
    return parser


class Parsing(unittest.TestCase):
    def test_any_split_gives_the_same_response(self) -> None:
        for method, response, body, keeps_connection in [
            ("GET", OK + b"Content-Length: 3\r\n\r\na\nb", b"a\nb", True),
            ("GET", CHUNKED + b"1;x=y\r\na\r\nA\r\n0123456789\r\n0\r\nTrailer: 1\r\n\r\n", b"a0123456789", True),
            ("GET", b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n", b"", True),
            ("HEAD", OK + b"Content-Length: 3\r\n\r\n", b"", True),
            ("GET", OK + b"Connection: Close\r\nContent-Length: 0\r\n\r\n", b"", False),
            ("GET", b"HTTP/1.0 200 OK\r\n\r\nuntil the end", b"until the end", False),
        ]:
            for size in range(1, len(response) + 1):
                parser = parse(response, size, method)
                self.assertEqual((parser.is_complete, parser.take_body(), parser.keeps_connection), (True, body, keeps_connection))

    def test_an_incomplete_or_invalid_response_is_an_error(self) -> None:
        for response in (
            b"",
            b"SSH-2.0\r\n",
            OK + b"Content-Length: 3\r\n\r\nab",
            OK + b"Content-Length: -1\r\n\r\n",
            CHUNKED + b"1\r\na\r\n",
            CHUNKED + b"1\r\nab\r\n0\r\n\r\n",
            CHUNKED + b"-1\r\n",
            OK + b"A: b\r\n" * MAX_HEAD_BYTES + b"\r\n",
        ):
            self.assertRaises(InvalidHttp, parse, response, 4096)
