"""Runs the generated TypeScript clients in Node.js against scripted servers."""

import json
import pathlib
import subprocess
import time
import unittest
import urllib.parse

import names
from rules import REFUSED, LongStreamRules, Rules, Scenario, StreamRules
from scripted import PATIENCE, Node, echo, events, hang, ok, respond, steps

# Reads a plan per line. One process for all tests saves the start of Node.js.
DRIVER = """
import { execFileSync } from "node:child_process";
import { createInterface } from "node:readline";
import { drive } from "./drive.js";

const blockOn = (url) => execFileSync("curl", ["--silent", "--data", "{}", url]);
for await (const line of createInterface(process.stdin)) console.log(JSON.stringify(await drive(JSON.parse(line), blockOn)));
"""


def run(script, *arguments):
    command = ["node", "--input-type=module", "--eval", script, *arguments]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=PATIENCE).stdout)


class NodeJs(Rules, StreamRules, LongStreamRules, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        command = ["node", "--input-type=module", "--eval", DRIVER]
        cls.driver = cls.enterClassContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def drive(self, plan):
        print(json.dumps(plan), file=self.driver.stdin, flush=True)
        return json.loads(self.driver.stdout.readline())

    def read_slowly(self, node: Node) -> list[int | str]:
        script = """
        const { SamplesClient } = await import("./clients/samples.js");
        const now = performance.now.bind(performance);
        let calls = 0;
        performance.now = () => now() + 60_000 * calls;

        const send = (url, init) => {
          calls += init.method === "POST";
          return fetch(url, init);
        };

        const client = new SamplesClient(process.argv[1], { token: () => `${calls + 1}`, fetch: send });
        const outcome = [];
        try {
          for await (const item of client.watchTokens({ count: 6, so_far: [1] })) outcome.push(item);
        } catch (error) {
          outcome.push(error.reason);
        }
        console.log(JSON.stringify(outcome));
        """
        return run(script, node.url)

    def test_an_idle_stream_renews_short_credentials_at_once_and_without_a_limit(self) -> None:
        script = """
        const { Resumption } = await import("./clients/rpcnet/resume.js");
        const resumption = new Resumption({}, "{}", () => 0);
        const expire = () => resumption.handleBreak({ code: "unavailable", reason: "Unauthenticated" }, 1000);
        console.log(JSON.stringify(Array.from({ length: 100 }, expire)));
        """
        self.assertEqual(set(run(script)), {0})

    def test_a_signal_cancels_a_call_and_a_stream(self):
        script = """
        const { SamplesClient } = await import("./clients/samples.js");
        const client = new SamplesClient(process.argv[1], { timeoutMs: 1e6 });
        const controller = new AbortController();
        const options = { signal: controller.signal };

        const items = client.watchAndFail({ count: 1 }, options);
        await items.next();
        const waiting = [items.next(), client.ping(options)];
        setTimeout(() => controller.abort("stop"), 50);
        console.log(JSON.stringify(await Promise.allSettled(waiting)));
        """
        node = self.node(steps(events("data: 1\n\n"), hang), hang)
        self.assertEqual(run(script, node.url), [{"status": "rejected", "reason": "stop"}] * 2)

    def test_a_long_call_outlasts_the_timeouts_of_fetch(self) -> None:
        script = """
        const { SamplesClient } = await import("./clients/samples.js");
        const client = new SamplesClient(process.argv[1], { timeoutMs: 1e6 });

        // These timeouts stand for the default of 300 s.
        await client.ping();
        const global = Symbol.for("undici.globalDispatcher.1");
        globalThis[global] = new globalThis[global].constructor({ headersTimeout: 1, bodyTimeout: 1 });
        console.log(JSON.stringify(await client.echoNullable({ value: null })));
        """
        node = self.node(ok(None), steps(lambda _: time.sleep(2), ok("late")))
        self.assertEqual(run(script, node.url), "late")

    def test_marks_a_call_during_and_after_a_cancelled_one(self):
        script = """
        const { SamplesClient } = await import("./clients/samples.js");
        const [url, gate, order] = process.argv.slice(1);
        const client = new SamplesClient(url, { timeoutMs: 1e6 });
        const pay = (signal) => client.pay({ cents: 5n }, { requestId: "order-7", signal }).catch((error) => error.name);

        const controller = new AbortController();
        const first = pay(controller.signal);
        await fetch(gate, { method: "POST", body: "{}" });
        if (order === "after") await Promise.all([controller.abort(), first]);

        console.log(JSON.stringify(await pay()));
        controller.abort();
        """
        for order in ["during", "after"]:
            node = self.node(hang, REFUSED)
            gate = self.node(steps(lambda _, node=node: node.called.wait(PATIENCE), ok(None)))
            self.assertEqual(run(script, node.url, gate.url, order), "OutcomeUnknown")
            self.assertIsNotNone(node.header("Rpcnet-Retry-Age-Ms")[1])


class Table(unittest.TestCase):
    def test_keeps_the_latest_ids_of_each_method_and_those_in_use(self):
        script = """
        const { Histories, IDS_MAX } = await import("./clients/rpcnet/history.js");
        const table = new Histories();
        const use = (path, key, since = Infinity) =>
          table.open(path, key, async (history) => {
            history.addDoubt(since);
            return String(history.firstSentAt());
          });

        await table.open("pay", "running", async ({ running }) => {
          running.push(5);
          await use("ship", "1", 6);
          for (let number = 0; number <= IDS_MAX; number++) await use("pay", `${number}`, 7);
          await use("pay", "refused");

          const found = [await use("pay", "0"), await use("pay", "1"), await use("refund", "1"), await use("pay", "running")];
          console.log(JSON.stringify([...found, await use("ship", "1")]));
        });
        """
        self.assertEqual(run(script), ["Infinity", "7", "Infinity", "5", "6"])


class Names(Scenario, unittest.TestCase):
    def call(self, node, statements):
        [module] = [path for path in pathlib.Path("odd").glob("*.js") if "spread" in path.read_text()]
        start = f"const client = await new (await import('./{module}')).NamesClient(process.argv[1]);"
        return run(start + statements, node.url, json.dumps(names.RECORD))

    def test_each_method_has_its_own_path(self):
        statements = """
        for (const name of Object.getOwnPropertyNames(Object.getPrototypeOf(client))) {
          if (!["constructor", "echo", "spread", "odd"].includes(name)) await client[name]();
        }
        console.log(0);
        """
        node = self.node(*[ok("") for _ in names.NAMES])
        self.call(node, statements)

        paths = [urllib.parse.unquote(request.path) for request in node.requests]
        self.assertCountEqual(paths, [f"/api/Names/{name}" for name in names.NAMES])

    def test_own_methods_keep_their_names_beside_start_and_status(self) -> None:
        script = """
        const client = new (await import("./odd/verbs.js")).VerbsClient(process.argv[1]);
        for (const name of ["start", "status", "placeStart", "placeStatus", "placeStart_", "placeStatus_"]) {
          await client[name]({ requestId: "order-7" });
        }
        console.log(0);
        """
        node = self.node(*[ok("")] * 4, respond(202, "{}"), ok({"state": "unknown"}))
        run(script, node.url)
        self.assertEqual([request.path for request in node.requests], names.VERB_PATHS)

    def test_fields_and_arguments_keep_their_names(self):
        statements = """
        const value = JSON.parse(process.argv[2]);
        await client.spread(value);
        console.log(JSON.stringify(await client.echo({ value })));
        """
        node = self.node(ok(None), echo)
        self.assertEqual(self.call(node, statements), names.RECORD)
        self.assertEqual([request.body for request in node.requests], [names.RECORD, {"value": names.RECORD}])

    def test_overlapping_variants_keep_their_values(self):
        script = """
        const client = new (await import("./odd/forms.js")).FormsClient(process.argv[1]);
        for (let left = process.argv[2]; left > 0; left--) await client.echo({ value: await client.echo({ value: null }) });
        console.log(0);
        """
        node = self.node(*[step for value in names.LOOSE for step in [ok(value), echo]])
        run(script, node.url, str(len(names.LOOSE)))
        self.assertEqual(repr([request.body["value"] for request in node.requests[1::2]]), repr(names.LOOSE))


if __name__ == "__main__":
    unittest.main()
