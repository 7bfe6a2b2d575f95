"""A tab of Chromium, which a test uses with the mouse and the keyboard."""

import json
import time
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any

from devtools import Browser
from shared import until

QUIET_SECONDS = 1.0
KEY_CODES = {"Tab": 9, "Enter": 13, "Escape": 27, "ArrowLeft": 37, "ArrowRight": 39, "/": 191}

# Finds a visible control by its text or its label. While a dialog is open, only its controls can be used.
FIND = """(label, within) => {
    const root = document.querySelector('dialog[open]') ?? document;
    const controls = root.querySelectorAll(`${within} :is(a, button, label, input, textarea)`);
    return [...controls].find((it) => it.checkVisibility() && (it.ariaLabel ?? it.textContent.trim()) === label);
}"""


class Tab:
    """Has its own storage and connections. It records the requests and the errors of its pages."""

    def __init__(self, browser: Browser) -> None:
        self.requests: list[str] = []
        # Also has the responses that the page may not read
        self.statuses: list[int] = []
        # Exceptions, messages in the browser's console, and violations of the content security policy
        self.errors: list[str] = []
        self._open_requests: set[str] = set()
        self._browser = browser
        self._mocks: dict[str, Callable[[], object]] = {}
        self._context = browser.call("Target.createBrowserContext")["browserContextId"]
        self._target = browser.call("Target.createTarget", url="about:blank", browserContextId=self._context)["targetId"]
        self._session = browser.call("Target.attachToTarget", targetId=self._target, flatten=True)["sessionId"]
        browser.listeners[self._session] = self._receive
        for domain in ("Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")
        # The tests create their own CA.
        self.call("Security.setIgnoreCertificateErrors", ignore=True)
        self.resize(1280, 900)

    def close(self) -> None:
        del self._browser.listeners[self._session]
        self._browser.call("Target.disposeBrowserContext", browserContextId=self._context)

    def call(self, method: str, /, **parameters: Any) -> Any:
        return self._browser.call(method, self._session, **parameters)

    def _receive(self, event: str, data: Any) -> None:
        if event == "Network.requestWillBeSent":
            self.requests.append(data["request"]["url"])
            self._open_requests.add(data["requestId"])
        elif event in ("Network.loadingFinished", "Network.loadingFailed"):
            self._open_requests.discard(data["requestId"])
        elif event == "Network.responseReceivedExtraInfo":
            self.statuses.append(data["statusCode"])
        elif event in ("Runtime.exceptionThrown", "Runtime.consoleAPICalled"):
            self.errors.append(json.dumps(data))
        elif event == "Log.entryAdded" and data["entry"]["level"] in ("warning", "error"):
            # Chromium also logs each response of the API that is not a success.
            entry = data["entry"]
            url = entry.get("url", "")
            # Chromium loads the tab's icon at a time of its choice, which can be after a test has killed the member.
            is_late_icon = url.endswith("/ui/icon.svg") and "net::ERR_" in entry["text"]
            if entry["source"] != "network" or ("/ui/" in url and not is_late_icon):
                self.errors.append(f"{entry['text']} {url}")
        elif event == "Fetch.requestPaused":
            body = next(body for path, body in self._mocks.items() if path in data["request"]["url"])()
            status = body if isinstance(body, int) else 200
            response = {"requestId": data["requestId"], "responseCode": status, "body": b64encode(json.dumps(body).encode()).decode()}
            self._browser.start("Fetch.fulfillRequest", response, self._session)

    def mock(self, bodies: dict[str, Callable[[], object]]) -> None:
        """Responds to the requests for these paths in place of the store. A number is a status."""
        self._mocks = bodies
        self.call("Fetch.enable", patterns=[{"urlPattern": f"*{path}*"} for path in bodies])

    def open(self, url: str) -> None:
        result = self.call("Page.navigate", url=url)
        assert "errorText" not in result, f"{url}: {result}"

    def resize(self, width: int, height: int) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def prefer(self, scheme: str) -> None:
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def set_hidden(self, is_hidden: bool) -> None:
        window = self._browser.call("Browser.getWindowForTarget", targetId=self._target)["windowId"]
        self._browser.call("Browser.setWindowBounds", windowId=window, bounds={"windowState": "minimized" if is_hidden else "normal"})
        until("the visibility has changed", lambda: self.evaluate("document.hidden") == is_hidden)

    def wait_until_quiet(self) -> None:
        """Waits until no request is open, and none follows."""

        def is_quiet() -> bool:
            sent, was_idle = len(self.requests), not self._open_requests
            time.sleep(QUIET_SECONDS)
            # The page has reported its earlier requests when it responds.
            self.evaluate("0")
            return was_idle and len(self.requests) == sent

        self.wait("all requests have ended", is_quiet)

    def screenshot(self) -> bytes:
        return b64decode(self.call("Page.captureScreenshot")["data"])

    def evaluate(self, expression: str) -> Any:
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in result, f"{expression}: {result['exceptionDetails']}"
        return result["result"].get("value")

    def text(self, selector: str = "body") -> str:
        """Returns the visible text of all matching elements."""
        return str(self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map((it) => it.innerText).join('\\n')"))

    def rows(self, table: str) -> list[str]:
        """Returns the text of each row of the table with this label, with single spaces."""
        selector = json.dumps(f'table[aria-label="{table}"] tbody tr')
        return [" ".join(row.split()) for row in self.evaluate(f"[...document.querySelectorAll({selector})].map((it) => it.innerText)")]

    def wait(self, what: str, condition: Callable[[], Any]) -> Any:
        try:
            return until(what, condition)
        except AssertionError as error:
            error.add_note(f"The page shows:\n{self.text()[:3000]}\nErrors: {self.errors}")
            raise

    def see(self, text: str, selector: str = "body") -> None:
        self.wait(f"{selector} shows {text!r}", lambda: text in self.text(selector))

    def see_row(self, table: str, *texts: str, first: bool = False) -> str:
        """Waits for a row that has all these texts."""

        def find() -> str | None:
            return next((row for row in self.rows(table)[: 1 if first else None] if all(text in row for text in texts)), None)

        return str(self.wait(f"the table {table!r} has a row with {texts}", find))

    def click(self, label: str, within: str = "") -> None:
        """Clicks a control as soon as it is shown, and waits for the next frame. Live data can move it, so this uses no coordinates."""
        script = f"""(async (control) => {{
            if (!control) return false;
            control.focus();
            control.click();
            await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
            return true;
        }})(({FIND})({json.dumps(label)}, {json.dumps(within)}))"""
        self.wait(f"the page has the control {label!r}", lambda: self.evaluate(script))

    def fill(self, label: str, text: str) -> None:
        """Replaces the text of a field."""
        self.click(label)
        self.evaluate("document.activeElement.select()")
        self.type(text)

    def select(self, label: str, value: str) -> None:
        """Chooses an option of a list as soon as it has that option."""
        script = f"""((list, value) => {{
            if (![...(list?.options ?? [])].some((option) => option.value === value)) return false;
            list.value = value;
            return list.dispatchEvent(new Event('change'));
        }})(document.querySelector('select[aria-label="{label}"]'), {json.dumps(value)})"""
        self.wait(f"the list {label!r} has the option {value!r}", lambda: self.evaluate(script))

    def type(self, text: str) -> None:
        self.call("Input.insertText", text=text)

    def press(self, key: str) -> None:
        event = {"key": key, "windowsVirtualKeyCode": KEY_CODES[key]}
        self.call("Input.dispatchKeyEvent", type="keyDown", text={"Enter": "\r", "/": "/"}.get(key, ""), **event)
        self.call("Input.dispatchKeyEvent", type="keyUp", **event)

    def focused(self) -> str:
        """Returns the label of the element that has the focus."""
        return str(self.evaluate("document.activeElement.ariaLabel ?? document.activeElement.textContent.trim()"))

    def tab_to(self, label: str) -> None:
        """Presses Tab until this control has the focus."""
        for _ in range(100):
            if self.focused() == label:
                return
            self.press("Tab")
        raise AssertionError(f"the key Tab does not reach {label!r}")
