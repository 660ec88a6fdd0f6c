"""Calls the example `compute` with curl: with its defaults, and with the settings of the manifest."""

import collections
import email
import json
import subprocess
import unittest

from openapi_spec_validator import OpenAPIV31SpecValidator

from pods import DEPLOY, PROGRAM, RUN, SECRETS, TestCluster, run, start, wait_for

Response = collections.namedtuple("Response", "status headers body")
JSON = ["-H", "Content-Type: application/json"]


def curl(*arguments):
    """Returns the response, which has the status 0 if the connection failed."""
    result = subprocess.run(["curl", "-sSi", "--max-time", "60", *arguments], capture_output=True, text=True)
    if result.returncode != 0:
        return Response(0, {}, result.stderr)
    status_line, _, rest = result.stdout.partition("\n")
    headers, _, body = rest.partition("\n\n")
    return Response(int(status_line.split()[1]), email.message_from_string(headers), body)


def certificate(folder):
    return ["--cert", folder / "tls.crt", "--key", folder / "tls.key"]


def setUpModule():
    global cluster
    cluster = TestCluster()


class Defaults(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.process = start("local", PROGRAM, env={})
        wait_for("the worker", lambda: curl("localhost:9090/readyz").status == 200)

    def call(self, method, body, *options):
        return curl(*JSON, "-d", body, *options, f"localhost:9090/api/Compute/{method}")

    def assert_error(self, response, status, code):
        self.assertEqual((response.status, response.headers["Content-Type"]), (status, "application/json"), response.body)
        self.assertEqual(json.loads(response.body)["code"], code)

    def test_calls_a_unary_method(self):
        status, headers, body = self.call("square", '{"n":3}')
        self.assertEqual((status, headers["Content-Type"], body), (200, "application/json", "9"))

    def test_receives_a_stream_as_events(self):
        status, headers, body = self.call("squares", '{"n":3}', "-N")
        self.assertEqual((status, headers["Content-Type"]), (200, "text/event-stream"))
        self.assertEqual(body, "data: 1\n\ndata: 4\n\ndata: 9\n\nevent: end\ndata: {}\n\n")

    def test_rejects_an_unknown_method(self):
        self.assert_error(self.call("cube", "{}"), 404, "unimplemented")

    def test_rejects_invalid_json_and_arguments(self):
        for body in ['{"n":', '{"n":"three"}', "{}"]:
            self.assert_error(self.call("square", body), 400, "invalid_argument")

    def test_rejects_other_content_types(self):
        self.assertEqual(curl("-d", '{"n":3}', "localhost:9090/api/Compute/square").status, 415)

    def test_applies_the_timeout_of_the_client(self):
        self.assert_error(self.call("run_job", "[60000]", "-H", "Rpcnet-Timeout-Ms: 100"), 504, "deadline_exceeded")

    def test_returns_the_first_response_for_a_repeated_idempotency_key(self):
        first, other, retry = [self.call("create_job", "{}", "-H", f"Idempotency-Key: {key}") for key in "aba"]
        self.assertEqual((first.status, other.status, retry.status), (200, 200, 200))
        self.assertEqual(retry.body, first.body)
        self.assertNotEqual(other.body, first.body)

    def test_serves_a_valid_openapi_document(self):
        document = json.loads(curl("localhost:9090/api/openapi.json").body)
        OpenAPIV31SpecValidator(document).validate()
        self.assertEqual(set(document["paths"]), {f"/api/Compute/{name}" for name in ["square", "squares", "create_job", "run_job"]})


class Https(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        [cls.pod] = cluster.start_workers(1)
        cls.token = (SECRETS / "monitoring.token").read_text().strip()

    def request(self, path, *options):
        service = ["--cacert", SECRETS / "ca.crt", "--connect-to", f"compute:443:{self.pod.ip}:9090"]
        return curl(*service, *options, f"https://compute{path}")

    def assert_access(self, options, *, health, monitoring, calls):
        for path in ["/livez", "/readyz"]:
            self.assertEqual(self.request(path, *options).status, health, path)
        for path in ["/", "/metrics"]:
            self.assertEqual(self.request(path, *options).status, monitoring, path)
        self.assertEqual(self.request("/api/openapi.json", *options).status, 200 if monitoring == 403 else monitoring)
        self.assertEqual(self.request("/api/Compute/square", *JSON, "-d", '{"n":3}', *options).status, calls)

    def test_a_client_without_valid_credentials_gets_only_the_health_checks(self):
        for options in [[], ["--oauth2-bearer", "wrong"]]:
            self.assert_access(options, health=200, monitoring=401, calls=401)

    def test_a_client_certificate_allows_only_calls(self):
        self.assert_access(certificate(SECRETS / "client"), health=200, monitoring=403, calls=200)

    def test_the_token_and_other_identities_allow_no_calls(self):
        for options in [["--oauth2-bearer", self.token], ["--user", f":{self.token}"]]:
            self.assert_access(options, health=200, monitoring=200, calls=403)
        self.assert_access(certificate(SECRETS / "worker"), health=200, monitoring=403, calls=403)

    def test_rejects_the_certificate_of_another_issuer(self):
        run(DEPLOY / "create-secrets", RUN / "other")
        self.assert_access(certificate(RUN / "other/client"), health=0, monitoring=0, calls=0)

    def test_serves_a_valid_openapi_document(self):
        document = json.loads(self.request("/api/openapi.json", "--oauth2-bearer", self.token).body)
        OpenAPIV31SpecValidator(document).validate()
