"""The rules for retries and streams, as tests against scripted servers. Each kind of client runs them."""

import signal
import threading
import time
import uuid
from collections.abc import Callable

from scripted import (
    PATIENCE,
    Handler,
    Node,
    await_probes,
    behind_nginx,
    close,
    events,
    fail,
    freeze,
    hang,
    ok,
    real_node,
    respond,
    steps,
    stop,
    stopped_node,
    unreachable_node,
)

ONCE = {"method": "fail", "args": {"message": "tea"}}
IDEMPOTENT = {"method": "ping"}
READ = {"method": "echo_nullable", "args": {"value": None}}
KEYED = {"method": "pay", "args": {"cents": 5}}
TYPED = {"method": "find", "args": {"id": 1}}
STREAM = {"method": "watch_and_fail", "args": {"count": 1}}
TOKENS = {"method": "watch_tokens", "args": {"count": 6, "so_far": [1]}}
PAGES = {"method": "watch_pages", "args": {}}
ACCEPTED = {"Rpcnet-Resume": "accepted"}
END = "event: end\ndata: {}\n\n"
HANDOVER = 'event: error\ndata: {"code":"unavailable","reason":"Draining"}\n\n'
MOVE = "event: move\n\n"
EXPIRED = 'event: error\ndata: {"code":"unavailable","reason":"Unauthenticated"}\n\n'
BUSY = fail(503, "Overloaded", "no")
ORDER = KEYED | {"request_id": "order-7"}
START = {"method": "order_start", "args": {"id": 1}, "request_id": "order-7"}
STATUS = {"method": "order_status", "request_id": "order-7"}
STORED = respond(202, "{}")
UNKNOWN = {"state": "unknown"}
NOT_SOON = {"Retry-After": 3600}
REFUSED = fail(401, "Unauthenticated", "no", code="unauthenticated")


class Scenario:
    def drive(self, plan):
        """Makes the calls of `plan` with one client. Returns the `result`, or the `items` and the error, of each."""
        raise NotImplementedError

    def node(self, *script):
        return self.enterContext(Node(*script))

    def calls(self, nodes, calls, **options):
        return self.drive({"nodes": [node.url for node in nodes], "options": options, "calls": calls})

    def check(self, nodes, call, expected, **options):
        [outcome] = self.calls(nodes, [call], **{"timeout": PATIENCE} | options)
        self.assertEqual({name: outcome.get(name, "absent") for name in expected}, expected, outcome)
        return outcome


class Rules(Scenario):
    def test_retries_a_call_that_did_not_run(self):
        for status in [408, 429, 502, 503, 504]:
            first, second = self.node(fail(status, "Draining", "no")), self.node(ok(None))
            self.check([first, second], ONCE, {"result": None})

    def test_fails_over_past_a_stopped_node(self):
        self.check([self.enterContext(stopped_node()), self.node(ok(None))], ONCE, {"result": None})

    def test_does_not_repeat_a_call_that_may_have_run(self):
        redirect = respond(307, "", {"Location": "/api/Samples/fail"})
        cut_off = steps(respond(200, "nu", {"Content-Length": 4}), close)
        page = respond(200, "<html>", {"Content-Type": "text/html"})
        unsure = [fail(502, "ConnectionLost", "unknown"), fail(504, "DeadlineExceeded", "yes"), respond(503, "<html>")]

        for step in [close, redirect, cut_off, page, *unsure]:
            first, second = self.node(ok(None), step), self.node()
            outcomes = self.calls([first, second], [ONCE, ONCE], timeout=PATIENCE)
            self.assertEqual((outcomes[1]["error"], outcomes[1]["executed"]), ("OutcomeUnknown", "unknown"))
            self.assertEqual((len(first.requests), len(second.requests)), (2, 0))

    def test_repeats_a_read_without_a_key(self):
        node = self.node(close, respond(502, "<html>"), fail(504, "DeadlineExceeded", "yes"), ok(None))
        self.check([node], READ, {"result": None})
        self.assertEqual(node.header("Idempotency-Key") + node.header("Rpcnet-Retry-Age-Ms"), [None] * 8)

    def test_repeats_an_idempotent_write_only_if_its_node_has_stopped(self):
        for step in [close, respond(502, "<html>")]:
            self.check([self.node(step), self.node(ok(None))], IDEMPOTENT, {"error": "OutcomeUnknown"})
        self.check([self.node(stop), self.node(ok(None))], IDEMPOTENT, {"result": None})

    def test_keeps_the_key_and_marks_a_retry_once_an_attempt_may_have_run(self):
        node = self.node(fail(503, "Draining", "no"), close, fail(429, "Overloaded", "no"), ok(7), ok(8))
        self.assertEqual(self.calls([node], [KEYED, KEYED], timeout=PATIENCE), [{"result": 7}, {"result": 8}])

        *keys, next_key = node.header("Idempotency-Key")
        self.assertEqual((len(set(keys)), uuid.UUID(next_key).version, next_key in keys), (1, 4, False))
        first, second, third, fourth, next_age = node.header("Rpcnet-Retry-Age-Ms")
        self.assertEqual([first, second, next_age], [None] * 3)
        self.assertTrue(0 < int(third) < int(fourth))

    def test_accepts_and_exposes_the_request_id(self):
        node = self.node(*[fail(500, "DedupWindowExceeded", "unknown")] * 2)
        outcomes = self.calls([node], [KEYED | {"request_id": "order-7"}, KEYED])
        self.assertEqual([outcome["request_id"] for outcome in outcomes], node.header("Idempotency-Key"))
        self.assertEqual((outcomes[0]["request_id"], outcomes[0]["error"]), ("order-7", "OutcomeUnknown"))

    def test_never_reports_not_executed_after_an_attempt_that_may_have_run(self):
        refusals = [fail(503, "NoWorkers", "no", NOT_SOON), fail(401, "Unauthenticated", "no"), fail(404, "UnknownMethod", "no")]
        for step in [*refusals, fail(422, "MethodError", "no")]:
            self.check([self.node(close, step)], KEYED, {"error": "OutcomeUnknown", "executed": "unknown"})

    def test_marks_a_later_call_with_the_id_of_an_unknown_outcome(self):
        first, second = self.node(close), self.node(REFUSED, ok(7))
        failure, result = self.calls([first, second], [KEYED, KEYED | {"repeats": 0}], timeout=PATIENCE)

        self.assertEqual((failure["error"], result), ("OutcomeUnknown", {"result": 7}))
        self.assertEqual(second.header("Idempotency-Key"), [failure["request_id"]] * 2)
        earlier, later = second.header("Rpcnet-Retry-Age-Ms")
        self.assertIsNotNone(later)
        self.assertGreaterEqual(int(later), int(earlier))

    def test_remembers_an_id_after_each_outcome_that_may_have_run(self):
        errors = [fail(500, "OutcomeUnknown", "unknown"), fail(500, "Panicked", "yes"), fail(422, "MethodError", "yes")]
        for step in [ok(7), respond(200, "seven"), *errors]:
            node = self.node(step, REFUSED, REFUSED, ok(8))
            outcomes = self.calls([node], [ORDER, ORDER, ORDER, KEYED | {"request_id": "Order-7"}], timeout=PATIENCE)

            self.assertEqual([age is not None for age in node.header("Rpcnet-Retry-Age-Ms")], [False, True, True, False])
            self.assertEqual([(later["error"], later["executed"]) for later in outcomes[1:3]], [("OutcomeUnknown", "unknown")] * 2)
            self.assertTrue(all(outcome["first_sent_at"] for outcome in outcomes if "error" in outcome))

    def test_remembers_an_id_after_the_deadline(self):
        node = self.node(hang, ok(7))
        self.calls([node], [ORDER | {"timeout": 2}, ORDER], timeout=PATIENCE)
        self.assertGreaterEqual(int(node.header("Rpcnet-Retry-Age-Ms")[1] or 0), 1000)

    def test_recognizes_a_uuid_in_upper_case(self):
        node, key = self.node(ok(7), ok(7)), "0f8fad5b-d9cb-469f-a165-70867728950e"
        self.calls([node], [KEYED | {"request_id": key}, KEYED | {"request_id": key.upper()}], timeout=PATIENCE)
        self.assertIsNotNone(node.header("Rpcnet-Retry-Age-Ms")[1])

    def test_forgets_an_id_that_did_not_run(self):
        node = self.node(REFUSED, REFUSED)
        outcomes = self.calls([node], [ORDER, ORDER], timeout=PATIENCE)
        self.assertEqual([(outcome["executed"], outcome.get("first_sent_at")) for outcome in outcomes], [("no", None)] * 2)
        self.assertEqual(node.header("Rpcnet-Retry-Age-Ms"), [None] * 2)

    def test_marks_the_retry_of_another_client_with_the_time_of_the_error(self):
        node = self.node(fail(500, "OutcomeUnknown", "unknown"), REFUSED)
        started_at = time.time()
        sent_at = self.check([node], ORDER, {"error": "OutcomeUnknown"})["first_sent_at"]
        self.assertTrue(started_at - PATIENCE < sent_at <= time.time())

        self.check([node], ORDER | {"first_sent_at": sent_at}, {"error": "OutcomeUnknown", "reason": "Unauthenticated"})
        self.assertIsNotNone(node.header("Rpcnet-Retry-Age-Ms")[1])

    def test_keeps_the_earliest_time_of_an_id(self):
        node, now = self.node(*[REFUSED] * 4), time.time()
        calls = [ORDER | {"first_sent_at": now + seconds} for seconds in [30, -3600, -5]]
        *_, last = self.calls([node], [*calls, ORDER], timeout=PATIENCE)

        ahead, *ages = map(int, node.header("Rpcnet-Retry-Age-Ms"))
        self.assertTrue(0 <= ahead < 3_000_000 and all(3_599_000 < age < 4_000_000 for age in ages), (ahead, ages))
        self.assertAlmostEqual(last["first_sent_at"], now - 3600, delta=PATIENCE)

    def test_rejects_an_invalid_time_of_the_first_attempt(self):
        node = self.node()
        calls = [ORDER | {"first_sent_at": value} for value in ["yesterday", True, -1, time.time() * 1000]]
        for outcome in self.calls([node], [*calls, KEYED | {"first_sent_at": 1}, ONCE | {"first_sent_at": 1}]):
            self.assertRegex(outcome.get("invalid", ""), "first_sent_at|firstSentAt")
        self.assertEqual(node.requests, [])

    def test_ends_at_once_if_retry_after_exceeds_the_deadline(self):
        node = self.node(fail(429, "Overloaded", "no", NOT_SOON))
        self.check([node], KEYED, {"error": "RpcError", "executed": "no", "reason": "Overloaded", "status": 429})

    def test_does_not_retry_a_lasting_failure(self):
        rejections = [(401, "Unauthenticated", "no"), (422, "RequestIdReused", "no"), (429, "QuotaExceeded", "no")]
        for status, reason, executed in [*rejections, (500, "Panicked", "yes")]:
            nodes = [self.node(fail(status, reason, executed)), self.node(ok(7))]
            self.check(nodes, KEYED, {"error": "RpcError", "reason": reason, "executed": executed})

    def test_retries_an_error_of_the_method_only_if_it_did_not_run(self):
        node = self.node(fail(503, "MethodError", "no", error="Locked"), fail(503, "MethodError", "yes", error="Locked"))
        self.check([node], TYPED, {"error": "FindErrorException", "value": "Locked", "executed": "yes"})

    def test_keeps_an_unknown_variant_of_an_error_as_json(self):
        node = self.node(fail(422, "MethodError", "yes", error={"Newer": 1}))
        self.check([node], TYPED, {"error": "MethodError", "value": {"Newer": 1}})

    def test_keeps_the_trace_id_of_a_withheld_text(self):
        for reason, executed, kind in [("MethodError", "yes", "MethodError"), ("OutcomeUnknown", "unknown", "OutcomeUnknown")]:
            node = self.node(fail(500, reason, executed, message="internal error (trace id 4bf9)", trace_id="4bf9"))
            outcome = self.check([node], ONCE, {"error": kind, "trace_id": "4bf9"})
            self.assertIn("trace id 4bf9", outcome["message"])

    def test_tries_an_unknown_method_once_on_each_node(self):
        unknown = fail(404, "UnknownMethod", "no")
        self.check([self.node(fail(400, "UndecodableArguments", "no")), self.node(ok(None))], ONCE, {"result": None})

        nodes = [self.node(unknown), self.node(unknown), self.enterContext(stopped_node())]
        self.check(nodes, ONCE, {"reason": "UnknownMethod", "executed": "no"})

    def test_a_404_of_a_proxy_is_no_proof_that_the_call_did_not_run(self) -> None:
        crashing, second = self.node(close, close), self.node(ok(7))
        nodes = [self.enterContext(behind_nginx(crashing)), second]

        self.check(nodes, ONCE, {"error": "OutcomeUnknown", "executed": "unknown", "status": 404})
        self.assertEqual((len(crashing.requests), second.requests), (1, []))

        self.check(nodes, KEYED, {"result": 7})
        self.assertIsNotNone(second.header("Rpcnet-Retry-Age-Ms")[0])

    def test_a_read_passes_a_node_with_a_wrong_prefix(self) -> None:
        self.check([self.node(respond(404, "")), self.node(ok(None))], READ, {"result": None})

    def test_fails_over_past_a_host_that_drops_syns(self) -> None:
        self.check([self.enterContext(unreachable_node()), self.node(ok(None))], ONCE, {"result": None}, timeout=4)

    def test_sends_a_backup_past_a_node_that_hangs_and_stays_with_the_next(self):
        first, second = self.node(steps(freeze, hang)), self.node(ok("backup"), ok(None))
        outcomes = self.calls([first, second], [READ, ONCE], timeout=PATIENCE, backup_after=0.05)
        self.assertEqual(outcomes, [{"result": "backup"}, {"result": None}])

    def test_runs_a_slow_read_once_on_a_healthy_node(self):
        first, second = self.node(steps(await_probes, ok("first"))), self.node(ok("backup"))
        self.check([first, second], READ, {"result": "first"}, backup_after=0.05)
        self.assertEqual(second.requests, [])

    def test_sends_no_backup_of_a_write(self):
        for call, result in [(IDEMPOTENT, None), (KEYED, 7)]:
            # `cancelled` is set when the client has given up on a probe.
            first = self.node(steps(freeze, lambda handler: handler.server.cancelled.wait(PATIENCE), ok(result)))
            second = self.node(ok(result))
            self.check([first, second], call, {"result": result}, backup_after=0.05)
            self.assertEqual(second.requests, [])

    def test_sends_no_write_to_a_silent_node(self):
        first, second = self.node(hang), self.node(ok(7))
        first.is_frozen = True
        self.check([first, second], KEYED, {"result": 7})
        self.assertEqual((first.requests, second.header("Rpcnet-Retry-Age-Ms")), ([], [None]))

    def test_ends_with_the_outcome_of_the_first_attempt_if_the_backup_fails(self):
        for step, expected in [(ok("first"), {"result": "first"}), (fail(500, "Panicked", "yes"), {"reason": "Panicked"})]:
            # The third node gets its attempt only after the client has handled the error of the second.
            refused = threading.Event()
            third = self.node(steps(REFUSED, lambda _, refused=refused: refused.set()))
            first = self.node(steps(freeze, lambda _, refused=refused: refused.wait(PATIENCE), step))
            second = self.node(fail(422, "MethodError", "yes"))
            self.check([first, second, third], READ, expected, backup_after=0.05)

    def test_an_overloaded_method_does_not_move_the_calls_of_another(self):
        first, second = self.node(fail(429, "Overloaded", "no"), ok("first")), self.node(ok(None), ok(None))
        outcomes = self.calls([first, second], [ONCE, READ, ONCE], timeout=PATIENCE)
        self.assertEqual(outcomes, [{"result": None}, {"result": "first"}, {"result": None}])

    def test_ends_at_the_deadline_and_then_avoids_the_node(self):
        first, second = self.node(hang), self.node(ok(None))
        late, following = self.calls([first, second], [ONCE | {"timeout": 2}, ONCE], backup_after=0.05)
        self.assertEqual((late["error"], late["reason"]), ("OutcomeUnknown", "DeadlineExceeded"))
        self.assertEqual((following, len(second.requests)), ({"result": None}, 1))

    def test_does_not_use_a_connection_that_the_server_has_closed(self):
        # The program is busy, and `gate` responds only after `node` has closed the idle connection.
        is_idle, is_closed = threading.Event(), threading.Event()
        node = self.node(steps(ok(None), lambda _: is_idle.wait(PATIENCE), close, lambda _: is_closed.set()), ok(None))
        gate = self.node(steps(lambda _: is_idle.set(), lambda _: is_closed.wait(PATIENCE), ok(None)))
        self.assertEqual(self.calls([node], [ONCE, ONCE | {"block_on": gate.url}]), [{"result": None}] * 2)

    def test_sends_the_timeout_the_token_and_headers(self):
        node = self.node(ok(None), fail(500, "Panicked", "yes"), ok(None), events("event: end\ndata: {}\n\n"))
        self.calls([node], [ONCE | {"timeout": 500, "headers": {"Tenant": "a"}}, TYPED, ONCE, STREAM], token="secret\n")

        of_call, of_method, default, of_stream = node.header("Rpcnet-Timeout-Ms")
        self.assertTrue(0 < int(of_method) <= 5000 and 0 < int(default) <= 10_000 < int(of_call) <= 500_000)
        self.assertIsNone(of_stream)
        self.assertEqual(node.header("Authorization"), ["Bearer secret"] * 4)
        self.assertEqual(node.header("Tenant"), ["a", None, None, None])

    def test_rejects_invalid_input_before_it_sends(self):
        node = self.node()
        calls = [
            ONCE | {"args": {"message": 5}},
            ONCE | {"args": {"message": "", "dryRun": True}},
            ONCE | {"request_id": "order-7"},
            ONCE | {"timeout": -1},
            ONCE | {"headers": {"Tenant": "secret\r\nX: y"}},
            KEYED | {"headers": {"Idempotency-Key": "order-7"}},
        ]
        for outcome in self.calls([node], calls):
            self.assertNotIn("secret", outcome["invalid"])
        self.assertEqual(node.requests, [])

    def test_reports_a_response_of_another_type(self):
        for body in ['"7"', "7.5", "07", "7 7", ""]:
            self.check([self.node(respond(200, body))], KEYED, {"reason": "UndecodableResponse", "executed": "yes"})

    def test_retries_a_start_as_a_keyed_call_and_returns_its_id(self) -> None:
        node = self.node(close, STORED)
        [outcome] = self.calls([node], [{"method": "order_start", "args": {"id": 1}}], timeout=PATIENCE)

        self.assertEqual(node.header("Idempotency-Key"), [outcome["result"]] * 2)
        self.assertEqual([age is not None for age in node.header("Rpcnet-Retry-Age-Ms")], [False, True])
        self.assertEqual({request.path for request in node.requests}, {"/api/Samples/order/start"})

    def test_a_start_marks_a_later_call_with_its_id_but_a_status_does_not(self) -> None:
        node = self.node(close, ok(UNKNOWN), STORED, ok(UNKNOWN), ok(1))
        outcomes = self.calls([node], [STATUS, START, STATUS, START | {"method": "order"}], timeout=PATIENCE)

        self.assertEqual([outcome["result"] for outcome in outcomes], [UNKNOWN, "order-7", UNKNOWN, 1])
        self.assertEqual(node.header("Idempotency-Key"), ["order-7"] * 5)
        self.assertEqual([age is not None for age in node.header("Rpcnet-Retry-Age-Ms")], [False] * 4 + [True])

    def test_a_start_is_confirmed_only_by_status_202(self) -> None:
        self.check([self.node(respond(200, "{}"))], START, {"error": "OutcomeUnknown"})

    def test_the_wait_of_a_status_extends_the_timeout_of_the_client(self) -> None:
        node = self.node(*[ok({"state": "cancelled"})] * 2)
        self.check([node], STATUS | {"wait": 3600}, {"result": {"state": "cancelled"}})
        self.check([node], STATUS | {"wait": 3600, "timeout": PATIENCE}, {"result": {"state": "cancelled"}})

        self.assertEqual([request.body for request in node.requests], [{"wait_ms": 3_600_000}] * 2)
        self.assertEqual([int(timeout) > 3_600_000 for timeout in node.header("Rpcnet-Timeout-Ms")], [True, False])

    def test_rejects_an_invalid_status(self) -> None:
        self.check([self.node(ok({"state": "paused"}))], STATUS, {"reason": "UndecodableResponse"})

        node = self.node()
        outcomes = self.calls([node], [{"method": "order_status"}, STATUS | {"wait": -1}])
        self.assertEqual((["invalid" in outcome for outcome in outcomes], node.requests), ([True, True], []))


class StreamRules(Scenario):
    origins = ()

    def test_reads_items_between_comments(self):
        text = ': alive\n\ndata: {"type":"uploaded","name":"é\u2028☕","content":""}\r\n\r\nevent: end\ndata: {}\n\n'
        node = self.node(fail(503, "Draining", "no"), events(text))
        self.check([node], {"method": "watch", "args": {"count": 1}}, {"items": ["é\u2028☕"], "error": "absent"})

    def test_detects_an_incomplete_stream(self):
        for end in ["", "data: 2", "event: end\n"]:
            node = self.node(events(f"data: 1\n\n{end}"))
            self.check([node], STREAM, {"items": [1], "reason": "ConnectionLost", "executed": "yes"})

    def test_raises_the_error_that_ends_a_stream(self):
        node = self.node(events('data: 1\n\nevent: error\ndata: {"reason":"StreamAborted"}\n\n'))
        self.check([node], STREAM, {"items": [1], "reason": "StreamAborted"})

    def test_ends_a_stream_at_its_deadline(self):
        self.check([self.node(steps(events("data: 1\n\n"), hang))], STREAM, {"reason": "DeadlineExceeded"}, timeout=2)

    def test_cancels_a_stream_when_the_caller_stops(self):
        node = self.node(steps(events("data: 1\n\n"), hang))
        node.script.append(lambda handler: ok(None if node.cancelled.wait(PATIENCE) else "running")(handler))
        outcomes = self.calls([node], [STREAM | {"take": 1}, ONCE], timeout=2 * PATIENCE)
        self.assertEqual(outcomes, [{"items": [1]}, {"result": None}])

    def test_tokens_continue_after_sigkill(self):
        nodes = [self.enterContext(real_node(self.origins, stall_after)) for stall_after in [3, 5, None]]
        self.check(nodes, TOKENS, {"items": [2, 4, 8, 16, 32], "error": "absent"})
        self.assertEqual([node.process.wait(PATIENCE) for node in nodes[:2]], [-signal.SIGKILL] * 2)

    def test_resumes_with_the_cursor_of_the_last_item(self):
        page = 'data: {{"name":"{}","endOffset":{}}}\n\n'.format
        first = self.node(events(page("a", 1) + page("b", 2**63 + 1) + 'data: {"name":"cut', ACCEPTED))
        second = self.node(events(page("c", 7) + END, ACCEPTED))

        self.check([first, second], PAGES, {"items": ["a", "b", "c"], "error": "absent"}, token="secret")
        self.assertEqual((first.header("Rpcnet-Resume"), second.header("Rpcnet-Resume")), (["*"], ["after.end_offset"]))
        self.assertEqual((second.requests[0].body, second.header("Authorization")), ({"after": 2**63 + 1}, ["Bearer secret"]))

    def test_waits_while_a_proxy_has_no_node_for_a_stream(self):
        page = events('data: {"name":"a","endOffset":1}\n\n', ACCEPTED)
        node = self.node(page, *[respond(502, "<html>")] * 4, events(END, ACCEPTED))
        self.check([node], PAGES, {"items": ["a"], "error": "absent"})

    def test_waits_while_a_gateway_has_no_worker_for_a_stream(self):
        page = events('data: {"name":"a","endOffset":1}\n\n', ACCEPTED)
        node = self.node(page, respond(504, '{"code":"deadline_exceeded","reason":"DeadlineExceeded"}'), events(END, ACCEPTED))
        self.assertEqual(self.calls([node], [PAGES]), [{"items": ["a"]}])

    def test_waits_for_a_version_that_reads_the_position(self):
        first, rest = events("data: 2\n\n" + HANDOVER, ACCEPTED), events("data: 4\n\n" + END, ACCEPTED)
        self.check([self.node(first, fail(400, "UndecodableArguments", "no"), rest)], TOKENS, {"items": [2, 4], "error": "absent"})

    def test_moves_a_stream_when_its_node_asks_for_it(self):
        # On a slow machine, an item cancels the move, and the next event starts another one.
        first = self.node(events("".join(f"data: {item}\n\n{MOVE}" for item in range(10, 30)) + END, ACCEPTED))
        second = self.node(*[events("data: 4\n\n" + END, ACCEPTED)] * 20)
        *before, last = self.check([first, second], TOKENS, {"error": "absent"})["items"]
        self.assertEqual((second.requests[-1].body["so_far"], last), ([1, *before], 4))
        self.assertEqual(before, list(range(10, 10 + len(before))))

    def test_moves_an_idle_stream_to_a_node_that_accepts_it_slowly(self) -> None:
        first = self.node(steps(events("data: 2\n\n" + MOVE * 2, ACCEPTED), hang))
        slow = steps(lambda _: time.sleep(0.6), events("data: 4\n\n", ACCEPTED))
        second, third = self.node(slow), self.node(events(END, ACCEPTED))

        self.check([first, second, third], TOKENS, {"items": [2, 4], "error": "absent"})
        self.assertEqual([node.header("Rpcnet-Move") for node in (first, second, third)], [[None], ["yes"], [None]])
        self.assertTrue(first.cancelled.wait(PATIENCE))

    def test_tries_a_failed_move_again_past_a_node_that_is_not_ready(self) -> None:
        ready = self.node(REFUSED, events("data: 4\n\n" + END, ACCEPTED))

        def repeat_move(handler: Handler) -> None:
            while ready.script and time.monotonic() < deadline:
                handler.wfile.write(MOVE.encode())
                time.sleep(0.05)

        deadline = time.monotonic() + PATIENCE
        first = self.node(steps(events("data: 2\n\n", ACCEPTED), repeat_move, hang))
        self.check([first, self.node(*[BUSY] * 2), ready], TOKENS, {"items": [2, 4], "error": "absent"})
        self.assertEqual(ready.header("Rpcnet-Move"), ["yes"] * 2)

    def test_continues_on_the_same_node_after_its_token_has_expired(self) -> None:
        node = self.node(*[events(EXPIRED, ACCEPTED)] * 2, events("data: 2\n\n" + END, ACCEPTED))
        self.check([node, self.node()], TOKENS, {"items": [2], "error": "absent"})

    def test_a_node_that_refuses_for_the_moment_confirms_no_error_of_a_continuation(self) -> None:
        first = self.node(events("data: 2\n\n", ACCEPTED), *[fail(500, "MethodError", "yes")] * 3)
        second = self.node(*[BUSY] * 3, events("data: 4\n\n" + END, ACCEPTED))
        self.check([first, second], TOKENS, {"items": [2, 4], "error": "absent"})

    def test_a_proxy_without_a_node_does_not_hide_the_error_of_a_continuation(self) -> None:
        first = self.node(events("data: 2\n\n", ACCEPTED), *[fail(422, "MethodError", "yes")] * 2)
        self.check([first, self.node(*[respond(503, "<html>")] * 3)], TOKENS, {"items": [2], "reason": "MethodError"})

    def test_a_move_without_a_position_holds_no_item_back(self) -> None:
        # The events arrive together.
        first = self.node(respond(200, MOVE + "data: 2\n\n" + END, ACCEPTED | {"Content-Type": "text/event-stream"}))
        self.check([first, self.node(events("data: 4\n\n" + END, ACCEPTED))], TOKENS, {"items": [2], "error": "absent"})

    def test_keeps_a_stream_that_no_node_takes_over(self):
        for refusal in [hang, REFUSED]:
            node = self.node(events("data: 2\n\n" + MOVE + "data: 4\n\n" + END, ACCEPTED), refusal)
            self.check([node], TOKENS, {"items": [2, 4], "error": "absent"})

    def test_resumes_at_the_position_that_the_handler_has_stated(self):
        page = 'data: {{"name":"{}","endOffset":{}}}\n\n'.format
        positions = [events("event: position\n" + page("a", offset), ACCEPTED) for offset in (7, 100)]
        node = self.node(*positions, events(page("b", 8) + END, ACCEPTED))
        self.check([node], PAGES, {"items": ["b"], "error": "absent"})
        self.assertEqual(node.requests[2].body, {"after": 7})

    def test_a_stream_outlasts_passing_failures(self):
        for failure in [
            respond(429, '{"code":"resource_exhausted","reason":"QuotaExceeded"}'),
            events('event: error\ndata: {"code":"unavailable","reason":"StoreUnavailable"}\n\n', ACCEPTED),
            events('event: error\ndata: {"code":"unauthenticated","reason":"Unauthenticated"}\n\n', ACCEPTED),
        ]:
            node = self.node(events("data: 2\n\n", ACCEPTED), failure, failure, events("data: 4\n\n" + END, ACCEPTED))
            self.check([node], TOKENS, {"items": [2, 4], "error": "absent"})

    def test_a_second_node_must_confirm_the_error_of_a_continuation(self):
        error = fail(500, "MethodError", "yes")
        for last, reason in [(events(END, ACCEPTED), "absent"), (error, "MethodError")]:
            nodes = [self.node(events("data: 2\n\n", ACCEPTED)), self.node(error), self.node(last)]
            self.check(nodes, TOKENS, {"items": [2], "reason": reason})

    def test_a_continuation_waits_while_its_method_is_not_executed(self) -> None:
        for status in [422, 500, 503]:
            refusals = [fail(status, "MethodError", "no")] * 12
            node = self.node(events("data: 2\n\n", ACCEPTED), *refusals, events("data: 4\n\n" + END, ACCEPTED))
            self.check([node], TOKENS, {"items": [2, 4], "error": "absent"})

    def test_the_reader_can_end_an_interrupted_stream(self):
        node = self.node(events("data: 2\n\n" + HANDOVER, ACCEPTED))
        self.check([node], TOKENS, {"items": [2], "reason": "Draining"}, on_interruption="raise")

    def test_items_reset_the_attempts_of_a_stream(self):
        breaks = [events(f"data: {token}\n\n" + end, ACCEPTED) for token, end in enumerate(["", "", "", HANDOVER, END])]
        node = self.node(*breaks)
        self.check([node], TOKENS, {"items": [0, 1, 2, 3, 4], "error": "absent"})
        self.assertEqual(node.requests[-1].body, {"count": 6, "so_far": [1, 0, 1, 2, 3]})

    def test_gives_up_after_three_lost_connections_without_an_item(self):
        node = self.node(events("data: 2\n\n", ACCEPTED), events("", ACCEPTED), events("", ACCEPTED))
        outcome = self.check([node], TOKENS, {"items": [2], "reason": "StreamAborted", "executed": "yes"})
        self.assertEqual((len(node.requests), outcome["error"]), (3, "RpcError"))

    def test_does_not_resume_after_an_error_of_the_handler(self):
        node = self.node(events('data: 2\n\nevent: error\ndata: {"reason":"Panicked"}\n\n', ACCEPTED))
        self.check([node], TOKENS, {"items": [2], "reason": "Panicked"})

        node = self.node(events("data: 2\n\n", ACCEPTED), REFUSED)
        self.check([node], TOKENS, {"items": [2], "reason": "Unauthenticated", "executed": "yes"})

    def test_does_not_continue_on_a_node_that_ignores_the_position(self):
        first, ignoring = self.node(events("data: 2\n\n" + HANDOVER, ACCEPTED)), self.node(events("data: 2\n\n" + END))
        nodes = [first, ignoring, self.node(events("data: 4\n\n" + END, ACCEPTED))]
        self.check(nodes, TOKENS, {"items": [2, 4], "error": "absent"})
        self.assertEqual(len(ignoring.requests), 1)

    def test_leaves_a_silent_node(self):
        nodes = [self.node(steps(events("data: 2\n\n", ACCEPTED), hang)), self.node(events("data: 4\n\n" + END, ACCEPTED))]
        self.check(nodes, TOKENS, {"items": [2, 4], "error": "absent"}, timeout=50)

    def test_the_deadline_covers_all_calls_of_a_stream(self):
        node = self.node(events("data: 2\n\n", ACCEPTED), steps(events("", ACCEPTED), hang))
        self.check([node], TOKENS, {"items": [2], "reason": "DeadlineExceeded"}, timeout=2)
        first, second = map(int, node.header("Rpcnet-Timeout-Ms"))
        self.assertLess(second, first)


class LongStreamRules(Scenario):
    """The clock of the client advances by a minute with each call that it sends."""

    def read_slowly(self, node: Node) -> list[int | str]:
        """Returns the items of `TOKENS`, and the reason of an error. The token of each call is its number."""
        raise NotImplementedError

    def outcome_of(self, failures: list[Callable[[Handler], None]], probe_status: int) -> list[int | str]:
        node = self.node(events("data: 2\n\n", ACCEPTED), *failures, events("data: 4\n\n" + END, ACCEPTED))
        node.probe_status = probe_status
        outcome = self.read_slowly(node)

        self.assertEqual(node.header("Authorization")[:2], ["Bearer 1", "Bearer 2"])
        return outcome

    def test_outlasts_minutes_in_which_a_proxy_has_no_node(self) -> None:
        self.assertEqual(self.outcome_of([respond(502, "<html>")] * 5, probe_status=502), [2, 4])

    def test_outlasts_two_lost_continuations(self) -> None:
        self.assertEqual(self.outcome_of([close] * 2, probe_status=405), [2, 4])

    def test_gives_up_if_each_continuation_loses_a_running_node(self) -> None:
        for crash in [close, respond(502, "<html>")]:
            self.assertEqual(self.outcome_of([crash] * 5, probe_status=405), [2, "StreamAborted"])
