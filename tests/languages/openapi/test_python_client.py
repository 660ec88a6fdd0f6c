"""Calls each unary method with the client that openapi-python-client has generated in the working directory."""

import importlib
import json
import os
import typing
import unittest
import uuid
from pathlib import Path

import httpx
from samples_client import Client, models
from samples_client.api.samples import (
    samples_find,
    samples_order_start,
    samples_order_status,
    samples_watch,
)

URL = os.environ["SAMPLES_URL"]
VALUES = json.loads((Path(__file__).parent.parent / "values.json").read_text(encoding="utf-8"))


def to_json(value):
    """Converts what the client returns back to JSON values."""
    if hasattr(value, "to_dict"):
        return to_json(value.to_dict())
    if isinstance(value, list):
        return [to_json(item) for item in value]
    if isinstance(value, dict):
        return {key: to_json(item) for key, item in value.items()}
    if isinstance(value, uuid.UUID):
        return str(value)
    # Python writes the same time with another suffix.
    return value.replace("+00:00", "Z") if isinstance(value, str) else value


def line_weight(line: models.SamplesLine) -> float:
    """mypy checks that a float is not a union."""
    return line.weight * 2


def total_weight(maps: models.SamplesMaps) -> float:
    """mypy checks that a map is not a union."""
    return sum(maps.by_name.additional_properties.values())


class PythonClientTest(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(Client(URL))

    def call(self, method, arguments, **headers):
        service, name = method.lower().replace("u64", "u_64").split("/")
        module = importlib.import_module(f"samples_client.api.{service}.{service}_{name}")
        body = typing.get_type_hints(module.sync_detailed)["body"].from_dict(arguments)
        return module.sync_detailed(client=self.client, body=body, **headers)

    def test_returns_each_value_unchanged(self):
        for method, values in VALUES["echoes"].items():
            for value in values:
                with self.subTest(method=method, value=value):
                    response = self.call(method, {"value": value})
                    self.assertEqual(response.status_code, 200, response.content)
                    self.assertEqual(to_json(response.parsed), value)

    def test_returns_results_and_errors(self):
        for call in VALUES["calls"]:
            with self.subTest(call):
                headers = {"idempotency_key": str(uuid.uuid4())} if call.get("keyed") else {}
                response = self.call(call["method"], call["arguments"], **headers)
                self.assertEqual(response.status_code == 200, "result" in call, response.content)

                if "result" in call:
                    self.assertEqual(to_json(response.parsed), call["result"])
                elif "error" in call:
                    self.assertEqual(to_json(response.parsed.error), call["error"])
                else:
                    self.assertEqual((response.parsed.reason, response.parsed.message), ("MethodError", call["message"]))

    def test_variants_and_errors_are_classes_with_their_names(self):
        event = self.call("Samples/echo_event", {"value": {"type": "counted", "total": 1, "change": 2}}).parsed
        self.assertIsInstance(event, models.SamplesEventCounted)

        failure = samples_find.sync(client=self.client, body=models.SamplesFindBody(id=3))
        self.assertIsInstance(failure.error, models.SamplesFindErrorNotFound)

    def test_uuids_and_dates_have_their_types(self):
        (value,) = VALUES["echoes"]["Samples/echo_booking"]
        booking = self.call("Samples/echo_booking", {"value": value}).parsed
        self.assertEqual((booking.id.version, booking.day.day, booking.created_at.hour), (4, 29, 12))

    def test_floats_and_maps_are_usable_without_a_check_of_their_type(self):
        self.assertEqual(line_weight(self.call("Samples/find", {"id": 1}).parsed), 0.5)

        maps = {"by_name": {"tea": 0.5, "rice": 1.0}, "by_number": {}, "by_id": {}, "by_position": {}}
        self.assertEqual(total_weight(self.call("Samples/echo_maps", {"value": maps}).parsed), 1.5)

    def test_starts_a_request_and_reads_its_result(self) -> None:
        key = str(uuid.uuid4())
        samples_order_start.sync(client=self.client, body=models.SamplesOrderStartBody(id=7), idempotency_key=key)

        query = models.SamplesOrderStatusBody(wait_ms=60_000)
        status = samples_order_status.sync(client=self.client, body=query, idempotency_key=key)
        assert isinstance(status, models.SamplesOrderStatusSucceeded)
        self.assertEqual(status.result + 1, 8)

    def test_returns_a_stream_as_text(self):
        events = samples_watch.sync(client=self.client, body=models.SamplesWatchBody(count=2))
        self.assertEqual(events.count('"counted"'), 2)
        self.assertIn("event: end", events)

    def test_the_server_of_the_document_keeps_a_prefix(self):
        (server,) = json.loads(Path("openapi.json").read_text(encoding="utf-8"))["servers"]
        self.assertEqual(httpx.URL(f"{URL}/shop/api/openapi.json").join(server["url"]), f"{URL}/shop/")


if __name__ == "__main__":
    unittest.main()
