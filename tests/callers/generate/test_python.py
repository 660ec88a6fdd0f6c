"""Runs the generated Python clients against scripted servers."""

import asyncio
import dataclasses
import importlib
import inspect
import itertools
import multiprocessing
import pathlib
import pickle
import unittest
import urllib.parse

import httpx
import names
from clients import rpcnet
from clients.samples import AsyncSamplesClient, SamplesClient
from rules import Rules, Scenario, StreamRules
from scripted import PATIENCE, echo, fail, ok


def start(client, call):
    if "block_on" in call:
        httpx.post(call["block_on"], json={}, timeout=PATIENCE)

    options = {name: call[name] for name in ["timeout", "headers", "request_id"] if name in call}
    return getattr(client, call["method"])(**call.get("args", {}), **options)


def describe(error):
    if not isinstance(error, rpcnet.RpcError):
        return {"invalid": str(error)}

    # Errors cross the borders of processes, for example in a pool of workers.
    error = pickle.loads(pickle.dumps(error))
    return vars(error) | {"error": type(error).__name__, "value": getattr(error, "error", None)}


class Blocking(Rules, StreamRules, unittest.TestCase):
    def drive(self, plan):
        with SamplesClient(plan["nodes"], **plan["options"]) as client:
            return [self.outcome(client, call) for call in plan["calls"]]

    def outcome(self, client, call):
        outcome = {}
        try:
            if not call["method"].startswith("watch"):
                return {"result": start(client, call)}
            for item in itertools.islice(start(client, call), call.get("take")):
                outcome.setdefault("items", []).append(getattr(item, "name", item))
        except (rpcnet.RpcError, TypeError, ValueError) as error:
            outcome |= describe(error)
        return outcome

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
            async with AsyncSamplesClient(plan["nodes"], **plan["options"]) as client:
                return [await self.outcome(client, call) for call in plan["calls"]]

        return asyncio.run(drive())

    async def outcome(self, client, call):
        outcome = {}
        try:
            if not call["method"].startswith("watch"):
                return {"result": await start(client, call)}
            async for item in start(client, call):
                outcome.setdefault("items", []).append(getattr(item, "name", item))
                if len(outcome["items"]) == call.get("take"):
                    break
        except (rpcnet.RpcError, TypeError, ValueError) as error:
            outcome |= describe(error)
        return outcome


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
