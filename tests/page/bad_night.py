"""The page of a real node must turn red soon after its last good reply, and recover by itself."""

import signal
import time

from proxy import Proxy

LIMIT_SECONDS = 5
# Records when the page calls its node silent.
WATCH = """
window.silences = [];
let wasSilent = false;
new MutationObserver(() => {
  const isSilent = document.querySelector("#verdict.broken h1")?.textContent.includes("has not answered");
  if (isSilent && !wasSilent) silences.push(Date.now() / 1000);
  wasSilent = isSilent;
}).observe(document.querySelector("header"), { subtree: true, childList: true, characterData: true, attributes: true });
"""
HAS_RECOVERED = "return document.querySelector('#owners .good') && !document.title.includes('answered')"


def hangs(_request):
    """The browser keeps this connection even after the fault has ended."""
    time.sleep(300)


def hangs_in_the_body(request):
    code, kind, body = request.fetch()
    request.reply(code, kind, body[:2], length=len(body) + 1)
    hangs(request)


def is_cut_short(request):
    code, kind, body = request.fetch()
    request.reply(code, kind, body[: len(body) // 2])


def is_late(request):
    reply = request.fetch()
    time.sleep(5)
    request.reply(*reply)


DAMAGED = b'{"time":"2027-01-01T00:00:00Z","vips":[null],"members":[null]}'
FAULTS = {
    "no reply": hangs,
    "half a reply": hangs_in_the_body,
    "broken JSON": is_cut_short,
    "old replies": is_late,
    "a login page": lambda request: request.reply(200, "text/html", b"<h1>Sign in</h1>"),
    "other JSON": lambda request: request.reply(200, "application/json", b'{"vips":[1],"members":[1]}'),
    "a damaged status": lambda request: request.reply(200, "application/json", DAMAGED),
    "a gateway's error": lambda request: request.reply(502, "text/html", b"Bad Gateway"),
}


def await_silence(browser, proxy, name):
    red_at = browser.until("return silences.pop()", f"{name} turns the page red", limit=30)
    print(f"{name}: red after {red_at - proxy.relayed_at:.2f} s")
    assert red_at - proxy.relayed_at <= LIMIT_SECONDS, name
    assert not browser.run("return document.querySelector('.good')"), f"{name}: a card is green"


def await_recovery(browser, name):
    browser.until(HAS_RECOVERED, f"the page recovers from {name}", limit=30)


def slow_reply_is_no_silence(browser, proxy):
    """One slow reply neither turns the page red, nor delays the following requests."""
    times = []

    def delays_once(request):
        if request.path == "/status":
            times.append(time.monotonic())
            time.sleep(2.5 if len(times) == 1 else 0)
        request.relay()

    proxy.fault = delays_once
    time.sleep(8)
    proxy.fault = None
    assert len(times) >= 4 and not browser.run("return silences"), times


def cached_reply_is_not_believed(browser, proxy):
    replies = {}
    proxy.fault = lambda request: request.reply(*replies.setdefault(request.path, request.fetch()))
    browser.until("return silences.pop()", "a cache turns the page red", limit=30)
    proxy.fault = None
    await_recovery(browser, "a cache")


def figures_are_those_of_the_history(browser, history):
    events = [event for event in history["events"] if event["level"] == "incident"]
    longest = max(event.get("unanswered_ms", 0) for event in events)
    incidents = len({event["incident"] for event in events})
    assert history["totals"] == {"incidents": incidents, "longest_unanswered_ms": longest}, history
    text = f"{incidents} incident.* at most {longest} ms"
    browser.until(f"return /{text}/.test(document.getElementById('latest').textContent)", text)


def play(browser, address, node):
    """Plays all faults. In the end, the node has no power."""
    with Proxy(address) as proxy:
        browser.open(f"http://127.0.0.1:{proxy.server_port}/")
        await_recovery(browser, "its start")
        browser.run(WATCH)
        slow_reply_is_no_silence(browser, proxy)
        for name, fault in FAULTS.items():
            proxy.fault = fault
            await_silence(browser, proxy, name)
            proxy.fault = None
            await_recovery(browser, name)
        cached_reply_is_not_believed(browser, proxy)

        node.daemon.send_signal(signal.SIGSTOP)
        await_silence(browser, proxy, "a hung daemon")
        node.daemon.send_signal(signal.SIGCONT)
        await_recovery(browser, "a hung daemon")
        node.lose_power()
        await_silence(browser, proxy, "a power cut")
