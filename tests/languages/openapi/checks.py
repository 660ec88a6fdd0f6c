"""Hooks for schemathesis, which generates requests that the document allows."""

import uuid

import schemathesis

# The results of valid requests: an error of the method, and the rules for idempotency keys.
VALID_REASONS = {"MethodError", "RequestIdReused", "OutcomeUnknown", "DedupWindowExceeded"}


@schemathesis.hook
def before_call(_context, case, **_options):
    headers = case.headers or {}

    # With this header, responses differ from their schema, as its description says.
    headers.pop("Rpcnet-Large-Integers", None)
    # A call that times out would not show whether its arguments are accepted.
    if int(headers.get("Rpcnet-Timeout-Ms", 0)) < 60_000:
        headers.pop("Rpcnet-Timeout-Ms", None)
    # Only the description of a status can say that its key depends on the credentials.
    if case.path.endswith("/status") and "Idempotency-Key" in headers:
        headers["Idempotency-Key"] = str(uuid.uuid4())


@schemathesis.check
def is_not_rejected(_context, response, _case):
    if response.status_code not in (200, 202):
        assert response.json()["reason"] in VALID_REASONS, f"the port rejected the request: {response.text}"
