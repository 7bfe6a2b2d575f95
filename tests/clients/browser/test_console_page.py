"""The console as a web page: how it is served, its overview, and its behaviour in a browser."""

import json
from contextlib import closing
from http.client import HTTPConnection

import large_store
from console_case import ConsoleCase, repeated, shared_browser
from shared import PATIENCE_SECONDS, Store, send, throughout
from tab import Tab
from web_page import Site


class Page(ConsoleCase):
    @classmethod
    def new_store(cls) -> Store:
        return Store(members=1, settings={"ANNULUS_SLOW_REQUEST_THRESHOLD": "1ms"})

    def test_the_overview_shows_the_health_the_ring_and_the_traffic(self) -> None:
        self.tab.open(f"{self.origin}/ui")
        # The disk of the machine that runs the test can be nearly full.
        self.tab.wait("the health is shown", lambda: self.tab.text(".headline").startswith(("The store is healthy", "Disks are full")))
        self.tab.see_row("Members", "node-1", "Ready", "free")
        with repeated(lambda: self.get("traffic")):
            self.tab.wait("the chart has the requests", lambda: self.tab.text(".chart .legend b").split("\n")[0] not in ("", "0"))
            self.tab.see(" ms", ".chart .legend b")
        self.tab.tab_to("Ring of 8 partitions. The arrow keys choose one.")
        self.tab.press("ArrowRight")
        self.tab.press("ArrowLeft")
        self.tab.see("Partition 7: led by node-1", "figcaption")
        # Three keys within one frame
        self.tab.evaluate("[1, 2, 3].map(() => document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key: 'ArrowRight'})))")
        self.tab.see("Partition 2: led by node-1", "figcaption")

    def test_a_ring_with_1000_members_shows_its_problems_first(self) -> None:
        self.tab.mock({"/v1/ring": large_store.ring, "/v1/overview": large_store.overview, "/v1/timeline": lambda: 404})
        self.open()
        self.tab.see("4,095 of 4,096", ".tiles")
        self.tab.see("epoch 9223372036854775809")
        self.tab.see_row("Members", "store-777", "No response", first=True)
        self.tab.see_row("Moves", "Partition 200 store-37 store-998")
        counts = [self.tab.evaluate(f"document.querySelectorAll('{it}').length") for it in (".member", ".zone", ".arrow", ".mark.bad")]
        self.assertEqual(counts, [large_store.MEMBERS, large_store.ZONES, large_store.MOVES, 1])
        self.assertLess(self.tab.evaluate("document.querySelectorAll('*').length"), 5000)
        self.tab.fill("Filter by name, zone or state", "store-999")
        self.tab.click("Highlight store-999")
        self.tab.see("store-999 in zone-4: ready", "figcaption")
        self.tab.see("99,900", ".chart .legend b")

    def test_slow_requests_and_open_transactions_are_listed(self) -> None:
        trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
        self.open("top")
        with repeated(lambda: self.put("slow", bytes(1 << 20), headers={"traceparent": trace}), pause_seconds=0.5):
            self.tab.see_row("Slow requests", "node-1", "slow PUT /v1/kv/{key}", trace)
        puts = [{"put": {"key": self.store.name_in(partition, "held/"), "value": ""}} for partition in range(8)]
        self.open("locks")
        with repeated(lambda: self.store.request("POST", "/v1/txn", {"then": puts}), pause_seconds=0):
            self.tab.see_row("Open transactions", "held/")

    def test_every_page_fits_a_narrow_screen(self) -> None:
        long = "narrow/" + "x" * 300
        self.put(long, b"y" * 300, "&ttl=1h")
        self.store.request("POST", f"/v1/locks/{'z' * 300}", {"owner": "o" * 200, "ttl_ms": 600_000})
        self.tab.resize(360, 740)
        pages = {"": "Fullest disk", f"keys?prefix=narrow/&key={long}": "yyy", "keyspace": "Keyspaces", "locks": "ooo", "top": "Prefixes"}
        pages |= {"watches": "Open watches", "timeline": "Start", "member?name=node-1": "Leader", "locks?keyspace=default": "Leases"}
        for page, text in pages.items():
            with self.subTest(page):
                self.open(page)
                self.tab.see(text)
                self.assertEqual(self.tab.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth"), 0)

    def test_the_colours_follow_the_system_until_the_user_chooses(self) -> None:
        def is_dark() -> bool:
            return int(self.tab.evaluate(r"getComputedStyle(document.documentElement).backgroundColor.match(/\d+/)[0]")) < 128

        self.open()
        self.tab.see("Ring")
        for scheme in ("light", "dark"):
            self.tab.prefer(scheme)
            self.assertEqual(is_dark(), scheme == "dark")
        self.tab.click("Switch between light and dark")
        self.assertFalse(is_dark())

    def test_a_hidden_tab_sends_no_requests(self) -> None:
        self.open("keys", prefix="hidden/")
        self.tab.see("No key has this prefix")
        self.tab.see("Live", ".badge")
        self.tab.set_hidden(True)
        # A load that has begun may need further requests.
        self.tab.wait_until_quiet()
        sent = len(self.tab.requests)
        self.put("hidden/key", b"")
        throughout("the tab sends no request", lambda: len(self.tab.requests) == sent, seconds=6)
        self.tab.set_hidden(False)
        self.tab.see_row("Keys", "key")
        self.assertEqual(self.tab.rows("Live changes"), [])

    def test_the_page_has_a_strict_policy(self) -> None:
        policy = self.send("GET", "/ui/").headers["Content-Security-Policy"]
        for part in ("default-src 'none'", "script-src 'self';", "connect-src 'self';", "frame-ancestors 'none'", "trusted-types-for"):
            self.assertIn(part, policy)
        # This also proves that the other tests would notice a violation.
        self.open()
        self.tab.see("Ring")
        self.tab.evaluate("document.body.setAttribute('style', 'color: red')")
        self.tab.wait("the violation is reported", lambda: "Content Security Policy" in "".join(self.tab.errors))
        self.tab.errors.clear()

    def test_a_page_of_another_origin_cannot_write(self) -> None:
        # A browser sends these requests without asking the store first.
        bodies = {
            "/v1/txn": {"then": [{"put": {"key": "foreign", "value": "x"}}]},
            "/v1/locks/foreign": {"owner": "x", "ttl_ms": 60_000},
            "/v3/kv/put": {"key": "Zm9yZWlnbg=="},
        }
        other, site = self.enterContext(closing(Tab(shared_browser()))), self.enterContext(Site())
        other.open(f"{site.origin}/empty")
        other.wait("the page has loaded", lambda: other.evaluate("document.title") == "Empty")
        for path, body in bodies.items():
            options = {"method": "POST", "mode": "no-cors", "body": json.dumps(body)}
            other.evaluate(f"fetch('{self.origin}{path}', {json.dumps(options)}).catch(() => {{}})")
        other.wait("the store has rejected all requests", lambda: other.statuses.count(403) == len(bodies))
        self.assertEqual((self.get("foreign").status, self.store.tokens("foreign")), (404, []))
        self.assertNotIn("kvs", self.store.request("POST", "/v3/kv/range", bodies["/v3/kv/put"]).json())

    def test_a_setting_turns_the_console_off(self) -> None:
        with Store(members=1, settings={"ANNULUS_CONSOLE": "false"}) as store:
            responses = [send(store.members[0].client_port, "GET", path) for path in ("/ui", "/ui/", "/ui/main.js", "/v1/ring")]
            with closing(HTTPConnection(*store.members[0].client_port.pair, timeout=PATIENCE_SECONDS)) as connection:
                connection.request("GET", "/", headers={"Accept": "text/html"})
                self.assertEqual(connection.getresponse().status, 404)
        self.assertEqual([response and response.status for response in responses], [404, 404, 404, 200])

    def test_only_a_browser_is_redirected_from_the_root(self) -> None:
        self.tab.open(f"{self.origin}/")
        self.tab.see("Ring")
        self.assertEqual(self.tab.evaluate("location.pathname"), "/ui/")
        html = {"Accept": "application/xml;q=0.9, Text/HTML;q=0.8"}
        self.assertEqual(self.send("HEAD", "/", headers=html).headers["Location"], "ui/")
        others = [("GET", "/", {}), ("GET", "/", {"Accept": "*/*"}), ("POST", "/", html), ("GET", "/other", html)]
        self.assertEqual([self.send(method, path, headers=headers).status for method, path, headers in others], [404] * len(others))
