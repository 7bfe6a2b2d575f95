"""The console shows and changes the keys of `/v1`, and those of a keyspace."""

import json
from base64 import b64decode, b64encode
from typing import Any

from console_case import ConsoleCase, repeated

MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>'


class Keys(ConsoleCase):
    def test_names_and_values_stay_text(self) -> None:
        names = {
            MARKUP.replace("/", "").encode(): MARKUP.replace("/", ""),
            "a\u202etxt.exe".encode(): r"a\u{202e}txt.exe",
            b"b\x00\x1b[2J\n\xff ": r"b\x00\x1b[2J\n\xff\x20",
            b"c?key=x&prefix=%41#+": "c?key=x&prefix=%41#+",
            "d Zürich 東京".encode(): "d Zürich 東京",
        }
        for number, name in enumerate(names):
            self.put(b"text/" + name, f"{number} {MARKUP}\u202e\x07".encode())
        self.open("keys", prefix="text/")
        for number, shown in enumerate(names.values()):
            self.tab.click(shown, within="table[aria-label=Keys]")
            self.tab.see(rf"{number} {MARKUP}\u{{202e}}\x07", ".value")
            self.assertEqual(self.tab.text(".subject"), f"text/{shown}")
        self.store.request("POST", "/v1/locks/text", {"owner": MARKUP, "description": "\u202e", "ttl_ms": 60_000})
        self.assertEqual(self.tab.evaluate("document.querySelectorAll('main img, main script').length"), 0)
        self.open("locks")
        self.tab.see_row("Locks", MARKUP, r"\u{202e}")

    def test_json_keeps_its_digits_and_binary_values_are_hexadecimal(self) -> None:
        self.put("formats/json", b'{"id":18446744073709551615,"a":[1.10,{}],"a":"x\\":"}')
        self.put("formats/binary", b"\x00\xffAB" * 100_000)
        self.open("keys", prefix="formats/", key="formats/json")
        self.tab.see('{\n  "id": 18446744073709551615,\n  "a": [\n    1.10,\n    {}\n  ],\n  "a": "x\\":"\n}', ".value")
        self.tab.click("binary")
        self.tab.see("00 ff 41 42 00 ff", ".value")
        self.tab.see("This is the start of the value")

    def test_an_edit_keeps_every_byte_and_the_expiry(self) -> None:
        values = {"lines": "\ufeffa\r\nb\\n\u00a0\n".encode(), "binary": bytes(range(256)), "plain": b"\n a\\x41\t\n"}
        for name, value in values.items():
            with self.subTest(name):
                self.put(f"bytes/{name}", value, "&ttl=1h")
                before = self.get(f"bytes/{name}")
                self.open("keys", prefix="bytes/", key=f"bytes/{name}")
                self.tab.see(f"bytes/{name}", ".subject")
                self.tab.click("Edit")
                self.tab.click("Escaped")
                self.tab.fill("Value", "+" + self.tab.evaluate("document.querySelector('textarea').value"))
                self.tab.click("Text")
                self.assertEqual("would hide or change" in self.tab.text("dialog"), name != "plain")
                self.tab.click("Review")
                self.save()
                after = self.get(f"bytes/{name}")
                self.assertEqual(after.body, b"+" + value)
                self.assertLess(int(after.headers["Annulus-TTL"][:-2]), int(before.headers["Annulus-TTL"][:-2]))

    def test_a_key_is_created_with_a_ttl_and_deleted_after_a_confirmation(self) -> None:
        # A browser would remove `..` from the path of a request.
        for key in ("new/../key", ".."):
            with self.subTest(key):
                self.open("keys")
                self.tab.fill("Prefix or key", key)
                self.tab.click("Open key")
                self.tab.click("Create")
                self.tab.fill("Value", "first")
                self.tab.click("After a TTL")
                self.tab.fill("TTL", "soon")
                self.tab.click("Review")
                self.tab.see("Write the TTL like", "dialog")
                self.tab.fill("TTL", "2h")
                self.tab.click("Review")
                self.save()
                self.tab.see("In 1 h 59 min", ".facts")
                self.tab.click("Delete")
                self.assertEqual(self.get(key).body, b"first")
                self.tab.click("Delete")
                self.tab.see("This key does not exist")
                self.assertEqual(self.get(key).status, 404)

    def test_a_conflict_changes_nothing_and_keeps_the_draft(self) -> None:
        self.put("conflict", b"old")
        self.open("keys", key="conflict")
        self.edit("mine")
        self.put("conflict", b"theirs")
        self.tab.see("theirs", ".details > .card .value")
        self.tab.click("Save")
        self.tab.see("The key has changed since you opened it. Nothing was changed.", "dialog")
        self.tab.see("theirs", "dialog")
        self.assertEqual(self.get("conflict").body, b"theirs")
        self.tab.click("Continue with my value")
        self.tab.click("Review")
        self.save()
        self.assertEqual(self.get("conflict").body, b"mine")

        self.tab.see("mine", ".value")
        self.tab.click("Delete")
        self.put("conflict", b"newer")
        self.tab.click("Delete")
        self.tab.see("Nothing was changed.", "dialog")
        self.assertEqual(self.get("conflict").body, b"newer")

    def test_a_new_key_gets_its_name_in_the_dialog_and_replaces_no_other(self) -> None:
        self.put("named/taken", b"old")
        self.open("keys", prefix="named/")
        self.tab.click("New key")
        self.tab.type("taken")
        self.tab.fill("Value", "new")
        self.tab.click("Review")
        self.tab.click("Save")
        self.tab.see("A key with this name exists. Choose another name. Nothing was changed.", "dialog")
        self.tab.fill("Key", "named/free")
        self.tab.click("Review")
        self.save()
        self.tab.see("named/free", ".subject")
        self.tab.see_row("Keys", "free 3 B")
        self.assertEqual((self.get("named/taken").body, self.get("named/free").body), (b"old", b"new"))

    def test_the_confirmation_shows_only_the_difference(self) -> None:
        lines = [f"line {number}" for number in range(40)]
        changed = [*lines[:5], "line five", *lines[6:30], *lines[31:], "end"]
        cases = {
            "lines": ("\n".join(lines), "\n".join(changed), ["line 5", "line 30"], ["line five", "end"], "removes 2 lines"),
            "json": ('{"a":1,"city":"Zürich"}', '{"a":1,"city":"Zörich"}', ['  "city": "Zürich"'], ['  "city": "Zörich"'], "indented"),
            "spaces": ('{"a":1}', '{"a": 1}', ['{"a":1}'], ['{"a": 1}'], "removes 1 line"),
            "unrelated": ("a\n" * 2000, "b", None, ["b"], "too large or too different"),
        }
        for name, (old, new, removed, added, note) in cases.items():
            with self.subTest(name):
                self.put(f"difference/{name}", old.encode())
                self.open("keys", key=f"difference/{name}")
                self.tab.see(f"difference/{name}", ".subject")
                self.edit(new)
                self.tab.see(note, "dialog")
                self.assertEqual(self.tab.text("ins").split("\n"), added)
                self.assertEqual(self.tab.text("del").split("\n")[:2], removed or ["a", "a"])
                self.assertLess(len(self.tab.text(".difference")), 1000)
                self.assertNotIn("line 20", self.tab.text(".difference"))
                self.tab.click("Cancel")

    def test_a_listing_has_pages_and_skips_the_keys_of_longer_prefixes(self) -> None:
        self.store.write({f"many/a/{n}": "" for n in range(3000)} | {f"many/b{n:02}": "" for n in range(60)})
        self.open("keys", prefix="many/")
        self.tab.see_row("Keys", "a/", first=True)
        self.assertEqual([row.split()[0] for row in self.tab.rows("Keys")], ["a/", *(f"b{n:02}" for n in range(49))])
        self.assertEqual(len({url for url in self.tab.requests if "/v1/kv?" in url}), 2)
        self.tab.click("Next page")
        self.tab.see_row("Keys", "b49", first=True)
        self.assertEqual(len(self.tab.rows("Keys")), 11)

    def test_live_changes_keep_the_focus_and_the_selection(self) -> None:
        self.put("live/m", b"")
        self.open("keys", prefix="live/")
        self.tab.see("Live", ".badge")
        self.put("live/m", b"")
        self.tab.see_row("Live changes", "live/m")
        link = "document.querySelector('table[aria-label=\"Live changes\"] a')"
        self.tab.evaluate(f"{link}.focus(); getSelection().selectAllChildren({link})")
        self.put("live/a", b"", "&ttl=1s")
        self.tab.see_row("Live changes", "Expired live/a", first=True)
        self.put("live/b", b"")
        self.put("live/m", b"")
        self.tab.see_row("Live changes", "live/m", first=True)
        self.tab.see_row("Keys", "b", first=True)
        self.assertEqual((self.tab.focused(), self.tab.evaluate("String(getSelection())")), ("live/m", "live/m"))

    def test_a_flood_of_changes_is_sampled(self) -> None:
        self.open("keys", prefix="flood/")
        puts = [{"put": {"key": f"flood/{n}", "value": ""}} for n in range(128)]
        with repeated(lambda: self.store.request("POST", "/v1/txn", {"then": puts})):
            self.tab.see("Sampled", ".badge")
        self.assertEqual(len(self.tab.rows("Live changes")), 10)
        self.tab.see("Only the last 10 changed keys are listed.")

    def test_the_keyboard_is_enough_to_edit_a_key(self) -> None:
        self.put("keyboard/key", b"old")
        self.open()
        self.tab.see("Ring")
        self.tab.tab_to("Keys")
        self.tab.press("Enter")
        self.tab.see("Keys", "h1")
        self.tab.press("/")
        self.tab.type("keyboard/")
        self.tab.press("Enter")
        self.tab.see("keyboard/", ".crumbs")
        self.tab.see_row("Keys", "key")
        self.tab.tab_to("key")
        self.tab.press("Enter")
        self.tab.see("old", ".value")
        self.tab.tab_to("Edit")
        self.tab.press("Enter")
        self.tab.wait("the field has the focus", lambda: self.tab.focused() == "Value")
        self.tab.type("not ")
        self.tab.tab_to("Review")
        self.tab.press("Enter")
        self.tab.see("Save this value?")
        self.tab.tab_to("Save")
        self.tab.press("Enter")
        self.tab.see("The value was saved.")
        self.assertEqual((self.get("keyboard/key").body, self.tab.focused()), (b"not old", "Edit"))


class Keyspace(ConsoleCase):
    def etcd(self, path: str, **body: str) -> Any:
        encoded = {name: b64encode(text.encode()).decode() if name in ("key", "value") else text for name, text in body.items()}
        return self.store.request("POST", f"/v3/{path}", encoded).json()

    def test_the_history_has_the_values_of_a_deleted_key_until_they_are_compacted(self) -> None:
        revisions = [self.etcd("kv/put", key="/app/leader", value=value)["header"]["revision"] for value in ("first", "second", "third")]
        self.etcd("kv/deleterange", key="/app/leader")
        self.etcd("kv/put", key="/app/other", value="")
        self.etcd("kv/compaction", revision=revisions[1])
        self.open("keyspace", prefix="/app/", key="/app/leader")
        self.tab.see("This key does not exist")
        self.tab.see("Earlier revisions are compacted")
        self.assertEqual([row.split()[1] for row in self.tab.rows("History")], ["Deleted", "third", "second"])
        self.etcd("kv/put", key="/app/leader", value="fourth")
        self.tab.see_row("History", "fourth", first=True)
        self.assertEqual(len(self.tab.rows("History")), 4)
        self.tab.click(revisions[1], within="table[aria-label=History]")
        self.tab.see("second", ".value")
        self.assertNotIn("Edit", self.tab.text("button"))

    def test_an_edit_needs_the_revision_and_keeps_the_lease(self) -> None:
        lease = str(2**63 - 2)
        self.etcd("lease/grant", ID=lease, TTL="7200")
        self.etcd("kv/put", key="leased", value="old", lease=lease)
        self.open("keyspace", key="leased")
        self.tab.see("7ffffffffffffffe", ".facts")
        self.tab.see("In 1 h 59 min", ".facts")
        self.edit("mine")
        self.etcd("kv/put", key="leased", value="theirs", lease=lease)
        self.tab.click("Save")
        self.tab.see("Nothing was changed.", "dialog")
        self.tab.click("Continue with my value")
        self.tab.click("Review")
        self.save()
        (found,) = self.etcd("kv/range", key="leased")["kvs"]
        self.assertEqual((b64decode(found["value"]), found["lease"]), (b"mine", lease))
        self.tab.see("mine", ".value")
        self.tab.click("Delete")
        self.tab.click("Delete")
        self.tab.see_row("History", "Deleted", first=True)
        self.assertNotIn("kvs", json.dumps(self.etcd("kv/range", key="leased")))

    def test_an_open_store_lets_every_client_revoke_the_leases_of_its_default_keyspace(self) -> None:
        self.etcd("lease/grant", ID="255", TTL="600")
        self.etcd("kv/put", key="session/a", value="", lease="255")
        self.open("locks", keyspace="default", prefix="session/")
        self.tab.click("Revoke")
        self.tab.see("session/a", "dialog")
        self.tab.click("Revoke the lease")
        self.tab.see("No lease has a key with this prefix.")
        self.assertNotIn("kvs", self.etcd("kv/range", key="session/a"))
