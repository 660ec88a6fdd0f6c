"""Watches the live page of the cluster example and of a chain of services in Chromium.

Saves screenshots in the folder `RPCNET_SCREENSHOTS`, if it is set.
"""

import itertools
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time
import unittest

from playwright.sync_api import expect, sync_playwright

ROOT = pathlib.Path(__file__).resolve().parents[3]
PROGRAM = pathlib.Path(os.environ.get("RPCNET_BIN_DIR", ROOT / "target/debug")) / "cluster"

# Returns when the row of the killed worker is red, with the milliseconds since the node published the event.
DELAY_UNTIL_RED = """() => new Promise((resolve, reject) => {
  setTimeout(() => reject(new Error("the worker did not turn red")), 60_000);
  new MutationObserver(() => {
    const event = [...document.querySelectorAll("#events p")].find(line => line.textContent.endsWith("worker-2 failed"));
    const row = document.querySelector('#workers tr.bad[data-name="worker-2"]');
    if (event && row) resolve(Date.now() - Date.parse(event.firstChild.dateTime));
  }).observe(document.body, { childList: true, subtree: true });
})"""

FIRST_UPDATE = """() => new Promise(resolve => new EventSource("events").onmessage = message => resolve(JSON.parse(message.data)))"""


class PageTest(unittest.TestCase):
    def setUp(self):
        expect.set_options(timeout=30_000)
        browser = self.enterContext(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        self.page = browser.new_page()
        self.script_errors = []
        self.page.on("pageerror", lambda error: self.script_errors.append(error))

    def tearDown(self):
        self.assertEqual(self.script_errors, [])

    def check_layouts(self, name):
        for width, theme in itertools.product([1280, 390], ["light", "dark"]):
            self.page.set_viewport_size({"width": width, "height": 800})
            self.page.emulate_media(color_scheme=theme)
            self.assertEqual(self.page.evaluate("document.documentElement.scrollWidth"), width, "the page scrolls sideways")
            if folder := os.environ.get("RPCNET_SCREENSHOTS"):
                self.page.screenshot(path=f"{folder}/{name}-{width}-{theme}.png", full_page=True)


class ChainOfServices(PageTest):
    def start_tier(self, label: str, seed: str) -> tuple[str, str]:
        """Starts a tier of `rpcnet-cli/tests/cli/tier.rs`, and returns the URL of its page and its gossip address."""
        programs = (path for path in PROGRAM.parent.glob("deps/cli-*") if not path.suffix)
        command = [str(max(programs, key=os.path.getmtime)), "node::as_child_process", "--exact", "--ignored", "--nocapture"]
        variables = {"TEST_NODE": "tier errors", "RPCNET_LABEL": label, "RPCNET_SEEDS": seed, "RUST_LOG": "off"}
        tier = self.enterContext(subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(tier.kill)

        addresses = (line.split()[1] for line in tier.stdout or [] if line.startswith(("page ", "listening ")))
        return next(addresses), next(addresses)

    def test_shows_the_calls_between_services_and_only_the_deepest_cause(self) -> None:
        seed = ""
        for label in ["currency-1", "currency-2", "shipping-1", "checkout-1", "web-1"]:
            url, seed = self.start_tier(label, seed)
        self.page.goto(url)

        callers = ["Web/order", "Checkout/place", "Shipping/quote"]
        path = "".join(f'.warning[data-method="{method}"] + .callees > .branch > ' for method in callers)
        expect(self.page.locator(f'{path}.bad[data-method="Currency/convert"]')).to_be_visible()
        expect(self.page.locator("#problems .card")).to_have_text([re.compile("currency-1, currency-2 fails 100 % .* Currency/convert")])
        expect(self.page.locator("#methods .card.good h3")).to_have_text(["Shipping/zones"])
        expect(self.page.locator('#workers [data-name="shipping-1"]')).to_contain_text("not measured")
        expect(self.page.locator("#workers .good, #members .good")).to_have_count(0)
        expect(self.page.locator("#calls")).to_contain_text("p99 ≤")
        expect(self.page.locator("#problems .card")).to_contain_text("connection refused")
        expect(self.page.locator('#workers [data-name="web-1"] [data-column="Last error"]')).to_contain_text("connection refused")
        expect(self.page.locator('#workers [data-name="currency-1"]')).to_contain_text(re.compile("see problem above.*in rotation"))
        self.check_layouts("chain")

        response = self.page.request.post(f"{url}api/Web/order", data="{}", headers={"content-type": "application/json"})
        self.assertIn("connection refused", response.text())
        self.assertNotIn("currency", f"{response.headers}{response.text()}".lower())


class LivePage(PageTest):
    def setUp(self) -> None:
        super().setUp()
        command = [PROGRAM, "--seconds", "120"]
        self.cluster = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        self.addCleanup(self.cluster.kill)
        first_lines = itertools.islice(self.cluster.stdout, 3)
        self.page.goto(next(line for line in first_lines if line.startswith("page: http://127.0.0.1:")).split()[1])

    def worker_pid(self, label):
        threads = pathlib.Path(f"/proc/{self.cluster.pid}/task").iterdir()
        children = [pid for thread in threads for pid in (thread / "children").read_text().split()]
        return next(int(pid) for pid in children if label in pathlib.Path(f"/proc/{pid}/cmdline").read_text())

    def latency_millis(self, label):
        text = self.page.text_content(f'#workers [data-name="{label}"] [data-column="Peak latency"]')
        number, _, unit = text.replace(",", "").partition(" ")
        return float(number) * {"µs": 1e-3, "ms": 1, "s": 1e3}[unit] if unit else 0

    def test_shows_a_killed_worker_and_the_latency_of_a_slow_one(self):
        print(f"summary: red_after_ms={self.page.evaluate(DELAY_UNTIL_RED)}")
        self.check_layouts("failure")
        expect(self.page.locator("#calls")).to_contain_text("Compression/compress sent")

        pid = self.worker_pid("worker-3")
        for _ in range(60):
            # The worker runs for only a moment between pauses that are too short for the failure detector.
            os.kill(pid, signal.SIGSTOP)
            try:
                time.sleep(0.8)
            finally:
                os.kill(pid, signal.SIGCONT)
            slow, normal = self.latency_millis("worker-3"), self.latency_millis("worker-1")
            if slow > max(400, 2 * normal):
                return print(f"summary: slow_worker_ms={slow:.0f} normal_worker_ms={normal:.0f}")
        self.fail("the page does not show the latency of the slow worker")

    def test_shows_a_killed_worker_as_a_problem_until_its_restart(self):
        self.page.wait_for_selector("#problems .bad:has-text('worker-2 has failed')", timeout=60_000)
        expect(self.page.locator('#members [data-name="worker-2"]').last).to_contain_text("restarted")
        expect(self.page.locator('[data-name="worker-2"]')).to_have_count(2)
        expect(self.page.locator("#problems")).not_to_contain_text("has failed")
        expect(self.page.locator('#workers [data-name="worker-1"] [data-column="Calls/s"]')).to_have_text(re.compile("[1-9]"))
        expect(self.page.locator("#calls .scale").first).to_contain_text("/s")

    def test_shows_a_partition_with_hostile_labels_as_text(self):
        update, label = self.page.evaluate(FIRST_UPDATE), "<img src=x onerror=fail()>" + "w" * 80
        update["partition"] = [
            {"rows": [label], "total": 1, "hasThisNode": False},
            {"rows": ["gateway", "worker-1"], "total": 2, "hasThisNode": True},
        ]
        update["members"]["rows"][0].update(name=label, tags={"zone": "eu-west-1a", label: label})
        update["problems"] = {"rows": [{"isError": True, "names": [label], "more": 0, "text": label, "fix": label}], "total": 1}
        update["methods"] = {"rows": [{"method": label, "depth": 0, "state": "cause", "text": label}], "total": 1}
        waiting = {"open": 12000, "delayed": 11000, "needingOperator": 2, "oldestSeconds": 3600, "atStep": 9000}
        update["requests"] = {"rows": [{"name": label, "state": "needs operator", "step": label, "error": label, **waiting}], "total": 1}
        body = f"data: {json.dumps(update)}\n\n"
        self.page.route("**/events", lambda route: route.fulfill(content_type="text/event-stream", body=body))
        self.page.reload()
        expect(self.page.locator("#partition .bad")).to_have_text(f"Unreachable side: 1 node{label}")
        expect(self.page.locator('#requests .bad [data-column="Most wait for"]')).to_have_text(f"{label} (9,000){label}")
        # The stream of events has ended.
        expect(self.page.locator("#offline")).to_be_visible()
        self.check_layouts("partition")
