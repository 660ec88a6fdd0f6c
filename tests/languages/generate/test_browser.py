"""Calls other origins with the generated TypeScript client in Chromium."""

import http.server
import os
import shutil
import subprocess
import threading
import unittest

from playwright.sync_api import sync_playwright
from rules import KEYED, ONCE, Rules, StreamRules
from scripted import PATIENCE, close, fail, ok, stopped_node

CALL_AND_STREAM = """async (url) => {
  const { SamplesClient, FindErrorException } = await import("/clients/samples.js");
  const client = new SamplesClient(url, { timeoutMs: 60_000, token: "secret", headers: { tenant: "a" } });

  const totals = [];
  for await (const event of client.watch({ count: 2 })) totals.push(String(event.total));
  const error = await client.find({ id: 2n }).catch((error) => error);
  return {
    totals,
    number: String(await client.echoU64({ value: 2n ** 53n + 1n })),
    bytes: [...(await client.echoBytes({ value: Uint8Array.of(0, 255) }))],
    receipt: String(await client.pay({ cents: 5n })),
    error: [error instanceof FindErrorException, error.error, error.executed],
  };
}"""


class Files(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


class Chromium(StreamRules, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        files = cls.enterClassContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Files))
        threading.Thread(target=files.serve_forever, args=[0.01], daemon=True).start()
        cls.addClassCleanup(files.shutdown)
        cls.origin = f"http://127.0.0.1:{files.server_port}"
        cls.origins = [cls.origin]

        browser = cls.enterClassContext(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        cls.page = browser.new_page()
        cls.page.goto(cls.origin)

    def drive(self, plan):
        return self.page.evaluate("async (plan) => (await import('/drive.js')).drive(plan)", plan)

    def samples_url(self, origin):
        command = [f"{os.environ['RPCNET_BIN_DIR']}/samples-server", origin]
        server = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        return server.stdout.readline().split()[0].replace("http=", "http://")

    def test_calls_and_streams_from_a_listed_origin(self):
        expected = {
            "totals": [str(2**64 - 1), str(2**64 - 2)],
            "number": str(2**53 + 1),
            "bytes": [0, 255],
            "receipt": "1",
            "error": [True, "Locked", "yes"],
        }
        self.assertEqual(self.page.evaluate(CALL_AND_STREAM, self.samples_url(self.origin)), expected)

    def test_cannot_call_from_another_origin(self):
        [outcome] = self.drive({"nodes": [self.samples_url("http://127.0.0.1:1")], "options": {}, "calls": [ONCE]})
        self.assertEqual(outcome["reason"], "ConnectionLost")

    def test_cannot_tell_a_stopped_node_from_a_lost_connection(self):
        nodes = [self.enterContext(stopped_node()), self.node(ok(7))]
        self.check(nodes, ONCE, {"error": "OutcomeUnknown"})
        self.check(nodes, KEYED, {"result": 7})

    def test_a_request_that_the_browser_repeats_keeps_its_key(self):
        node = self.node(ok(None), close, ok(7))
        self.assertEqual(self.calls([node], [ONCE, KEYED], timeout=PATIENCE), [{"result": None}, {"result": 7}])
        _, first, second = node.header("Idempotency-Key")
        self.assertEqual(first, second)

    def test_retries_a_call_that_did_not_run(self):
        self.check([self.node(fail(503, "Draining", "no")), self.node(ok(None))], ONCE, {"result": None})

    test_sends_a_backup = Rules.test_sends_a_backup_past_a_node_that_hangs_and_stays_with_the_next


if __name__ == "__main__":
    unittest.main()
