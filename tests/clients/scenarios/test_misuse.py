"""Wrong arguments are errors, and change nothing. README.md describes each case."""

from local_store import Store
from scenario import Scenarios, User, scenario


class Misuse(Scenarios):
    @classmethod
    def new_store(cls) -> Store:
        return Store(members=1)

    def check(self, user: User, case: str) -> None:
        client, key = user.connect(), user.prefix
        self.store.write({key: "unchanged"})
        before = self.store.listing(key)["items"]
        call = client.start("misuse", case=case, key=key, endpoint=self.store.endpoints[0])
        if call.reply().get("ok") != "compiler":
            call.fails_with("invalid")
        self.assertEqual(self.store.listing(key)["items"], before)

    @scenario
    def test_endpoints_as_list(self, user: User) -> None:
        self.check(user, "endpoints-as-list")

    @scenario
    def test_empty_endpoint(self, user: User) -> None:
        self.check(user, "empty-endpoint")

    @scenario
    def test_unknown_option(self, user: User) -> None:
        self.check(user, "unknown-option")

    @scenario
    def test_foreign_option(self, user: User) -> None:
        self.check(user, "foreign-option")

    @scenario
    def test_two_conditions(self, user: User) -> None:
        self.check(user, "two-conditions")

    @scenario
    def test_negative_ttl(self, user: User) -> None:
        self.check(user, "negative-ttl")

    @scenario
    def test_text_as_flag(self, user: User) -> None:
        self.check(user, "text-as-flag")

    @scenario
    def test_number_as_key(self, user: User) -> None:
        self.check(user, "number-as-key")
        self.assertIsNone(self.store.get("7"), "one of the clients has written this key")
