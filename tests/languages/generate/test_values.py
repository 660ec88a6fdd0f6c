"""Calls `Samples` with the generated Python clients. mypy checks the annotated tests, as a user's code."""

import asyncio
import dataclasses
import json
import math
import os
import pathlib
import typing
import unittest
import uuid
from contextlib import aclosing, closing
from decimal import Decimal

from clients import basics, rpcnet, samples
from clients.rpcnet import codec

URL = os.environ["SAMPLES_URL"]
ECHOES = json.loads((pathlib.Path(__file__).parents[1] / "values.json").read_text())["echoes"]


class Values(unittest.TestCase):
    def setUp(self) -> None:
        self.client = self.enterContext(samples.SamplesClient(URL, timeout=60))

    def test_each_value_returns_unchanged(self) -> None:
        async def check(service: str, method: str, values: list[object]) -> None:
            module = {"Samples": samples, "Basics": basics}[service]
            codec = getattr(module, f"_{method}").result
            blocking = self.enterContext(getattr(module, f"{service}Client")(URL, timeout=60))

            async with getattr(module, f"Async{service}Client")(URL, timeout=60) as client:
                for data in values:
                    value = codec.decode(data)
                    self.assertEqual(getattr(blocking, method)(value=value), value)
                    result = await getattr(client, method)(value=value)
                    self.assertEqual(json.dumps(codec.encode(result), sort_keys=True), json.dumps(data, sort_keys=True))

        for path, values in ECHOES.items():
            service, method = path.split("/")
            with self.subTest(path):
                asyncio.run(check(service, method, values))

    def test_values_have_the_types_of_python(self) -> None:
        line = self.client.echo_line(value=samples.Line(product="tea", count=2, weight=0.25))
        self.assertEqual((line.weight * 2, line.note), (0.5, None))
        self.assertEqual(self.client.echo_bytes(value=bytes(range(256)) * 999), bytes(range(256)) * 999)
        self.assertEqual(self.client.echo_tuple(value=(2**64 - 1, "", (0.5, 2))), (2**64 - 1, "", (0.5, 2.0)))
        self.assertEqual(self.client.echo_figure(value=samples.FigureHuge(huge=2**128 - 1)), samples.FigureHuge(huge=2**128 - 1))
        self.assertEqual(self.client.import_(from_="a", class_=1), "a 1 None")

        maps = samples.Maps(by_name={"7": 1}, by_number={7: "7"}, by_id={-(2**63): 1}, by_position={(1, -2): True})
        self.assertEqual(self.client.echo_maps(value=maps), maps)

        floats = self.client.echo_floats(value=samples.Floats(single=math.nan, double=-math.inf))
        self.assertEqual((str(floats.single), floats.double), ("nan", -math.inf))

    def test_a_result_of_one_service_is_an_argument_of_another(self) -> None:
        line = self.client.find(id=1)
        with basics.BasicsClient(URL, timeout=60) as other:
            self.assertEqual(other.echo_line(value=line), line)
        self.assertIs(basics.Line, samples.Line)

    def test_a_class_of_a_separate_module_needs_the_same_fields(self) -> None:
        line = self.client.find(id=1)
        same = dataclasses.make_dataclass("Line", list(vars(line)))(**vars(line))
        self.assertEqual(self.client.echo_line(value=same), line)

        larger = dataclasses.make_dataclass("Line", [*vars(line), "color"])(**vars(line), color="red")
        self.assertRaisesRegex(TypeError, "other fields", self.client.echo_line, value=larger)

    def test_a_decimal_is_sent_with_all_its_digits(self) -> None:
        self.assertEqual(codec.unknown.encode(Decimal("1.10E-7")), "0.000000110")

    def test_errors_are_typed(self) -> None:
        with self.assertRaises(samples.FindErrorException) as typed:
            self.client.find(id=2**53 + 1)
        assert isinstance(typed.exception.error, samples.FindErrorNotFound)
        self.assertEqual((typed.exception.error.not_found.id, typed.exception.executed), (2**53 + 1, "yes"))

        with self.assertRaisesRegex(rpcnet.MethodError, "out of tea"):
            self.client.fail(message="out of tea")

    def test_a_request_id_pays_once(self) -> None:
        receipt = self.client.pay(cents=5, request_id="order-7")
        self.assertEqual([self.client.pay(cents=5, request_id="order-7"), self.client.pay(cents=5)], [receipt, receipt + 1])

    def test_a_started_request_has_a_typed_status(self) -> None:
        self.assertEqual(self.client.order_status(request_id=str(uuid.uuid4()), wait=60), rpcnet.Unknown())

        status = self.client.order_status(request_id=self.client.order_start(id=2**64 - 1), wait=60)
        assert isinstance(status, rpcnet.Succeeded)
        self.assertEqual(typing.assert_type(status.result, int), 2**64 - 1)

        status = self.client.order_status(request_id=self.client.order_start(id=2), wait=60)
        assert isinstance(status, rpcnet.Failed) and isinstance(status.error, samples.FindErrorException)
        self.assertEqual(status.error.error, "Locked")

    def test_an_open_request_has_its_step(self) -> None:
        async def wait_for_step() -> rpcnet.RequestStatus[int]:
            async with samples.AsyncSamplesClient(URL, timeout=60) as client:
                request_id = await client.order_start(id=1, product="backorder")
                while (status := await client.order_status(request_id=request_id, wait=0.01)) == rpcnet.Open(None):
                    pass
                return status

        self.assertEqual(asyncio.run(wait_for_step()), rpcnet.Open("restock"))

    def test_streams_end_or_fail(self) -> None:
        self.assertEqual(len(list(self.client.watch(count=200))), 200)

        numbers = self.client.watch_and_fail(count=2)
        self.assertEqual([next(numbers), next(numbers)], [0, 1])
        self.assertRaisesRegex(rpcnet.RpcError, "the sensor is offline", next, numbers)

    def test_a_single_item_arrives_while_its_stream_waits(self) -> None:
        with closing(self.client.watch_and_wait(first=7)) as numbers:
            self.assertEqual(next(numbers), 7)

        async def read_first() -> int:
            async with (
                samples.AsyncSamplesClient(URL, timeout=60) as client,
                aclosing(client.watch_and_wait(first=8)) as numbers,
            ):
                return await anext(numbers)

        self.assertEqual(asyncio.run(read_first()), 8)


if __name__ == "__main__":
    unittest.main()
