"""Runs the generated Python clients against scripted servers."""

import asyncio
import dataclasses
import importlib
import inspect
import itertools
import math
import multiprocessing
import pathlib
import pickle
import time
import unittest
import urllib.parse
from unittest import mock

import httpx
import names
from clients import rpcnet
from clients.rpcnet import codec
from clients.rpcnet.resume import CannotResume, Resumption
from clients.samples import AsyncSamplesClient, SamplesClient
from rules import (
    ACCEPTED,
    END,
    ORDER,
    REFUSED,
    TOKENS,
    LongStreamRules,
    Rules,
    Scenario,
    StreamRules,
)
from scripted import PATIENCE, Node, echo, events, fail, hang, ok, respond


def start(client, call):
    if "block_on" in call:
        httpx.post(call["block_on"], json={}, timeout=PATIENCE)

    options = {name: call[name] for name in ["timeout", "headers", "request_id", "first_sent_at", "wait"] if name in call}
    return getattr(client, call["method"])(**call.get("args", {}), **options)


def to_plain(result: object) -> object:
    """Gives a state without members the form that it has in TypeScript."""
    is_state = isinstance(result, rpcnet.Unknown | rpcnet.Cancelled)
    return {"state": type(result).__name__.lower()} if is_state else result


def client_options(plan: dict) -> dict:
    def give_up(error: rpcnet.RpcError, _: float) -> None:
        raise error

    return plan["options"] | ({"on_interruption": give_up} if "on_interruption" in plan["options"] else {})


def steps_of(plan, outcomes):
    """Gives a call that `repeats` an earlier one the request id of its error."""
    for call in plan["calls"]:
        yield call | {"request_id": outcomes[call["repeats"]]["request_id"]} if "repeats" in call else call


def describe(error):
    if not isinstance(error, rpcnet.RpcError):
        return {"invalid": str(error)}

    # Errors cross the borders of processes, for example in a pool of workers.
    error = pickle.loads(pickle.dumps(error))
    return vars(error) | {"error": type(error).__name__, "message": str(error), "value": getattr(error, "error", None)}


class Blocking(Rules, StreamRules, LongStreamRules, unittest.TestCase):
    def drive(self, plan):
        with SamplesClient(plan["nodes"], **client_options(plan)) as client:
            outcomes = []
            for call in steps_of(plan, outcomes):
                outcomes.append(self.outcome(client, call))
            return outcomes

    def outcome(self, client, call):
        outcome = {}
        try:
            if not call["method"].startswith("watch"):
                return {"result": to_plain(start(client, call))}
            for item in itertools.islice(start(client, call), call.get("take")):
                outcome.setdefault("items", []).append(getattr(item, "name", item))
        except (rpcnet.RpcError, TypeError, ValueError) as error:
            outcome |= describe(error)
        return outcome

    def test_the_function_for_the_token_of_a_continuation_can_make_a_call(self):
        issuer = self.enterContext(SamplesClient(self.node(ok("first"), ok("second")).url, timeout=PATIENCE))
        node = self.node(events("data: 1\n\n", ACCEPTED), events(END, ACCEPTED))

        with SamplesClient(node.url, token=lambda: issuer.echo_nullable(value=None)) as client:
            self.assertEqual(list(client.watch_tokens(count=2, so_far=[])), [1])
        self.assertEqual(node.header("Authorization"), ["Bearer first", "Bearer second"])

    def read_slowly(self, node: Node) -> list[int | str]:
        token = mock.Mock(side_effect=map(str, itertools.count(1)))
        clock = mock.Mock(monotonic=lambda: time.monotonic() + 60 * len(node.requests))

        with mock.patch("clients.rpcnet.channel.time", clock), SamplesClient(node.url, token=token) as client:
            outcome = self.outcome(client, TOKENS)
        return outcome["items"] + ([outcome["reason"]] if "reason" in outcome else [])

    def test_an_idle_stream_renews_short_credentials_at_once_and_without_a_limit(self) -> None:
        resumption = Resumption(rpcnet.Resume("after", "after", keeps_all=False), b"{}", lambda: 0.0)
        error = rpcnet.RpcError("", "unavailable", "Unauthenticated", "yes")
        self.assertEqual({resumption.handle_break(error, 1) for _ in range(100)}, {0})

    def test_the_time_of_an_interruption_grows_while_the_handler_fails_each_stream(self) -> None:
        resumption = Resumption(rpcnet.Resume("after", "after", keeps_all=False), b"{}", lambda: 0.0)
        for now in range(0, 60, 2):
            self.assertTrue(resumption.handle_break(rpcnet.RpcError("", "unavailable", "StoreUnavailable", "yes"), 2))
            self.assertEqual(resumption.interrupted_for(now), now)

    def test_a_stream_waits_for_an_unavailable_node_without_a_limit(self):
        resumption = Resumption(rpcnet.Resume("after", "after", keeps_all=False), b"{}", lambda: 0.0)
        error = rpcnet.RpcError("", "unavailable", "ConnectFailed", "no")
        self.assertEqual([resumption.handle_failed_call(error, now, has_timeout=False) for now in (0, 3600)], [0.02, 0.04])

    def test_a_position_that_is_null_is_not_sent(self):
        resumption = Resumption(rpcnet.Resume("after", "after", keeps_all=False), b"{}", lambda: 0.0)
        resumption.handle_item(b"null")
        self.assertRaises(CannotResume, resumption.next_call, codec.nullable(codec.text))

    def test_a_position_omits_the_fields_of_a_newer_worker(self):
        resumption = Resumption(rpcnet.Resume("after", "after", keeps_all=False), b"{}", lambda: 0.0)
        resumption.handle_item(b'{"id":7,"shard":1}')
        event = codec.record(dict, codec.Member("id", codec.integer))
        self.assertEqual(resumption.next_call(event), ("after", b'{"after":{"id":7}}'))

    def test_works_in_a_forked_process(self):
        with SamplesClient(self.node(ok(None), ok(None), ok(None)).url, timeout=PATIENCE) as client:
            client.ping()
            child = multiprocessing.get_context("fork").Process(target=client.ping, daemon=True)
            child.start()
            child.join(PATIENCE)
            self.assertEqual((child.exitcode, client.ping()), (0, None))

    def test_rejects_invalid_nodes(self):
        for nodes in [[], "", "ftp://127.0.0.1", "127.0.0.1:port", "127.0.0.1:99999", "http://127.0.0.1?a"]:
            self.assertRaisesRegex(ValueError, "URL", SamplesClient, nodes)


class Async(Rules, StreamRules, unittest.TestCase):
    def drive(self, plan):
        async def drive():
            async with AsyncSamplesClient(plan["nodes"], **client_options(plan)) as client:
                outcomes = []
                for call in steps_of(plan, outcomes):
                    outcomes.append(await self.outcome(client, call))
                return outcomes

        return asyncio.run(drive())

    async def outcome(self, client, call):
        outcome = {}
        try:
            if not call["method"].startswith("watch"):
                return {"result": to_plain(await start(client, call))}
            async for item in start(client, call):
                outcome.setdefault("items", []).append(getattr(item, "name", item))
                if len(outcome["items"]) == call.get("take"):
                    break
        except (rpcnet.RpcError, TypeError, ValueError) as error:
            outcome |= describe(error)
        return outcome

    def test_marks_a_call_during_and_after_a_cancelled_one(self):
        async def drive(node, is_concurrent):
            async with AsyncSamplesClient(node.url, timeout=PATIENCE) as client:
                first = asyncio.create_task(start(client, ORDER))
                await asyncio.to_thread(node.called.wait, PATIENCE)
                if not is_concurrent:
                    first.cancel()
                    await asyncio.wait([first])

                outcome = await self.outcome(client, ORDER)
                first.cancel()
                await asyncio.wait([first])
                return outcome

        for is_concurrent in [True, False]:
            node = self.node(hang, REFUSED)
            self.assertEqual(asyncio.run(drive(node, is_concurrent))["error"], "OutcomeUnknown")
            self.assertIsNotNone(node.header("Rpcnet-Retry-Age-Ms")[1])


class Table(unittest.TestCase):
    def test_keeps_the_latest_ids_of_each_method_and_those_in_use(self):
        history = importlib.import_module("clients.rpcnet.history")
        table = history.Histories()

        def use(path, key, since=math.inf):
            with table.open(path, key) as found:
                found.add_doubt(since)
                return found.first_sent_at()

        with table.open("pay", "running") as running:
            running.running.append(5)
            use("ship", "1", since=6)
            for number in range(history.IDS_MAX + 1):
                use("pay", str(number), since=7)
            use("pay", "refused")

            found = [use("pay", "0"), use("pay", "1"), use("refund", "1"), use("pay", "running"), use("ship", "1")]
            self.assertEqual(found, [math.inf, 7, math.inf, 5, 6])


class Names(Scenario, unittest.TestCase):
    def setUp(self):
        modules = [importlib.import_module(f"odd.{path.stem}") for path in pathlib.Path("odd").glob("[a-z]*.py")]
        [self.module] = [module for module in modules if hasattr(module, "Record")]

    def test_each_method_has_its_own_path(self):
        node = self.node(*[ok("") for _ in names.NAMES])
        with self.module.NamesClient(node.url) as client:
            for name in vars(type(client)).keys() - {"echo", "spread", "odd"}:
                if not name.startswith("_"):
                    getattr(client, name)()

        paths = [urllib.parse.unquote(request.path) for request in node.requests]
        self.assertCountEqual(paths, [f"/api/Names/{name}" for name in names.NAMES])

    def test_own_methods_keep_their_names_beside_start_and_status(self) -> None:
        node = self.node(*[ok("")] * 4, respond(202, "{}"), ok({"state": "unknown"}))
        with importlib.import_module("odd.verbs").VerbsClient(node.url) as client:
            for name in ["start", "status", "place_start", "place_status", "place_start_", "place_status_"]:
                getattr(client, name)(request_id="order-7")

        self.assertEqual([request.path for request in node.requests], names.VERB_PATHS)

    def test_fields_and_arguments_keep_their_names(self):
        node = self.node(echo, ok(None), fail(422, "MethodError", "yes", error="__proto__"))
        record = self.module.Record(**{field.name: index for index, field in enumerate(dataclasses.fields(self.module.Record))})

        with self.module.NamesClient(node.url) as client:
            self.assertEqual(client.echo(value=record), record)
            *parameters, _ = inspect.signature(client.spread).parameters
            client.spread(**{name: index for index, name in enumerate(parameters)})
            with self.assertRaises(self.module.rpcnet.MethodError) as typed:
                client.dry_run()
            self.assertEqual((type(typed.exception).__module__, typed.exception.error), (self.module.__name__, "__proto__"))

        self.assertEqual([request.body for request in node.requests[:2]], [{"value": names.RECORD}, names.RECORD])

    def test_overlapping_variants_keep_their_values(self):
        node = self.node(*[step for value in names.LOOSE for step in [ok(value), echo]])
        with importlib.import_module("odd.forms").FormsClient(node.url) as client:
            for _ in names.LOOSE:
                client.echo(value=client.echo(value=None))

        self.assertEqual(repr([request.body["value"] for request in node.requests[1::2]]), repr(names.LOOSE))

    def test_comments_stay_text(self):
        for line in ['"""', "a\\", "*/ throw 1; /*", '""""" \\N{x} \\u12 /*/ "']:
            self.assertIn(line, inspect.getdoc(self.module.NamesClient).split("\n"))


if __name__ == "__main__":
    unittest.main()
