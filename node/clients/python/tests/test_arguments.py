"""Wrong arguments are errors that name the argument, before any request."""

import datetime
import math
import unittest
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from annulus import InvalidRequest

from .both import User, both
from .fake import Fake, ok

Cases = list[tuple[str, Callable[[Any], object]]]

WRONG_TYPES: Cases = [
    ("key", lambda store: store.put(7, "x")),
    ("value", lambda store: store.put("a", None)),
    ("ttl", lambda store: store.put("a", "x", ttl="30s")),
    ("ttl", lambda store: store.put("a", "x", ttl=True)),
    ("ttl", lambda store: store.touch("a", ttl=datetime.timedelta(1))),
    ("if_absent", lambda store: store.put("a", "x", if_absent="false")),
    ("if_version", lambda store: store.delete("a", if_version=False)),
    ("by", lambda store: store.increment("a", 1.5)),
    ("timeout", lambda store: store.get("a", timeout="1")),
    ("prefix", lambda store: store.scan(None)),
    ("start", lambda store: store.keys("a", start=1)),
    ("values", lambda store: store.listing(values="no")),
    ("prefix", lambda store: store.follow(["a"])),
    ("lock", lambda store: store.watch(lock=[1])),
    ("current", lambda store: store.watch(current="no")),
    ("after", lambda store: store.watch(after=1)),
    ("shared", lambda store: store.lock("a", shared="no")),
    ("owner", lambda store: store.lock("a", owner=1)),
    ("on_lost", lambda store: store.lock("a", on_lost="exit")),
    ("version", lambda store: store.transaction().if_version("a", 1.5)),
    ("lock", lambda store: store.transaction().if_lock("job")),
    ("lock.token", lambda store: store.transaction().if_lock(SimpleNamespace(name="job", token=None))),
    ("by", lambda store: store.increment("a", math.nan)),
    ("by", lambda store: store.transaction().increment("a", None)),
    ("id", lambda store: store.open_moment(1)),
]
WRONG_VALUES: Cases = [
    ("if_version", lambda store: store.put("a", "x", if_version=5, if_absent=True)),
    ("if_version", lambda store: store.delete("a", if_version=-1)),
    ("if_version", lambda store: store.put("a", "1", if_version=2**64)),
    ("by", lambda store: store.increment("a", 2**63)),
    ("ttl", lambda store: store.put("a", "x", ttl=-1)),
    ("ttl", lambda store: store.transaction().put("a", "x", ttl=math.inf)),
    ("key", lambda store: store.get("\ud800")),
    ("key", lambda store: store.watch(key="")),
    ("timeout", lambda store: store.scan(timeout=math.nan)),
    ("name", lambda store: store.lock("")),
    ("wait", lambda store: store.lock("a", wait=math.nan)),
    ("wait", lambda store: store.lock("a", wait=-1)),
    ("interval", lambda store: store.follow("a", interval=-1)),
    ("id", lambda store: store.transaction("")),
    ("id", lambda store: store.open_moment("../kv/a")),
    ("keep", lambda store: store.moment(keep=-1)),
    ("keep", lambda store: store.moment(keep=math.nan)),
    ("ttl", lambda store: store.touch("a", ttl=math.nan)),
    ("ttl", lambda store: store.lock("a", ttl=math.inf)),
]


class Arguments(unittest.TestCase):
    @both
    async def test_wrong_arguments_of_calls_are_rejected(self, user: User) -> None:
        with Fake(ok()) as fake:
            client = user.connect(fake.endpoint)
            for expected, cases in ((TypeError, WRONG_TYPES), (InvalidRequest, WRONG_VALUES)):
                for name, case in cases:
                    with self.assertRaisesRegex(expected, f"`{name}`"):
                        await user.call(case, client)
            self.assertEqual(fake.count(), 0)

    @both
    async def test_wrong_arguments_of_a_client_are_rejected(self, user: User) -> None:
        with Fake(ok()) as fake:
            for other in ([fake.endpoint], None, fake.endpoint.encode()):
                self.assertRaisesRegex(TypeError, "separate strings", user.connect, other)
            for endpoint in ("", f"{fake.endpoint},{fake.endpoint}", f"x {fake.endpoint}"):
                self.assertRaisesRegex(InvalidRequest, "one host:port", user.connect, endpoint)
            for name, value in (("timeout", None), ("timeout", 0), ("discover", "no"), ("ca", True), ("fence", "a=1\r\nB: 2")):
                self.assertRaisesRegex((TypeError, InvalidRequest), f"`{name}`", user.connect, fake.endpoint, **{name: value})

    @both
    async def test_arguments_with_one_meaning_are_accepted(self, user: User) -> None:
        with Fake(ok()) as fake:
            for options in ({"if_version": 0, "if_absent": True}, {"if_absent": 1}, {"if_version": "0", "if_absent": None}):
                await user.call(user.connect(fake.endpoint).put, "a", "x", **options)
                self.assertEqual(fake.next().headers["if-none-match"], "*")
            client = user.connect(fake.endpoint)
            client.lock("a", owner="", description=None, shared=None)
            client.transaction().if_version("a", None)
