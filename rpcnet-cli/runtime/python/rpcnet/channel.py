"""Sends calls to a list of nodes."""

import asyncio
import math
import os
import random
import ssl
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Any, Literal, Self, TypeVar

import httpx

from .call import Call, Method, check_headers, check_timeout
from .errors import MethodError, RpcError
from .events import Event, race_move, read_events
from .history import Histories
from .resume import HEADER, MOVE_HEADER, START, CannotResume, Resumption
from .retries import Retries, is_transient

T = TypeVar("T")

_TIMEOUT_DEFAULT = 10.0
_CONNECT_TIMEOUT = 3.0
_CHECK_TIMEOUT_MIN = 1.0
_RESPONSE_AGE_MAX = 1.0

# A failed attempt, with the seconds of its `Retry-After`, and whether a retry is safe if it has run.
_Failure = tuple[RpcError, float, bool]


def _base_url(node: str) -> str:
    try:
        url = httpx.URL(node if "://" in node else f"http://{node}")
    except httpx.InvalidURL:
        url = httpx.URL()

    is_valid = url.scheme in ("http", "https") and url.host and 0 < (url.port or 80) < 65536
    if not is_valid or url.query or url.fragment or url.userinfo:
        raise ValueError(f"invalid node {node!r}: use a URL such as http://127.0.0.1:9090")
    return str(url).rstrip("/")


class BaseClient:
    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        timeout: float | None = None,
        backup_after: float | None = None,
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        on_interruption: Callable[[RpcError, float], None] | None = None,
    ) -> None:
        """Creates a client. It connects with its first call.

        Args:
            nodes: The URLs of HTTP ports, in the order in which they are tried.
            token: A bearer token, or a function that returns one for each call.
            timeout: The seconds for a call whose method has no timeout. Default: 10, and
                no limit for a stream that has started.
            backup_after: The seconds without a response between two probes of the node. If it
                ignores a probe, a `read` call also goes to the next node. Default: a quarter
                of the timeout.
            headers: Further headers of each call.
            tls: The trusted roots and the client certificate.
            on_interruption: Gets each failure of a stream that is being resumed, and the seconds
                since it last worked. An exception ends the stream. It must not block.
        """
        self._urls = list(dict.fromkeys(map(_base_url, [nodes] if isinstance(nodes, str) else nodes)))
        if not self._urls:
            raise ValueError("no nodes: pass at least one URL")

        # The first node by method, so that the errors of one method do not move the calls of another.
        self._preferred: dict[str, str] = {}
        self._preferred_default = self._urls[0]
        self._responded_at: dict[str, float] = {}
        self._token = token
        self._on_interruption = on_interruption
        self._timeout = check_timeout(timeout)
        self._backup_after = check_timeout(backup_after)
        self._headers = check_headers(headers or {})
        self._pools: dict[int, httpx.AsyncClient] = {}
        self._histories = Histories()

        # Loading the trusted roots is slow, and only HTTPS needs them.
        has_https = any(url.startswith("https:") for url in self._urls)
        self._tls = tls or (httpx.create_ssl_context() if has_https else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    def _prepare(self, method: Method[T], arguments: dict[str, Any], options: Mapping[str, Any]) -> Call[T]:
        call = Call(method, arguments, **{**options, "headers": self._call_headers(options)})
        if call.wait:
            call.timeout = call.timeout or (self._timeout or _TIMEOUT_DEFAULT) + call.wait
        call.timeout = call.timeout or self._timeout
        return call

    def _call_headers(self, options: Mapping[str, Any]) -> dict[str, str]:
        token = self._token() if callable(self._token) else self._token
        authorization = {} if token is None else {"authorization": f"Bearer {token.strip()}"}
        return check_headers(self._headers | authorization | check_headers(options.get("headers") or {}))

    async def _renew_headers(self, options: Mapping[str, Any]) -> dict[str, str]:
        return self._call_headers(options)

    def _pool(self) -> httpx.AsyncClient:
        # A forked process must not use the connections of its parent.
        if os.getpid() not in self._pools:
            limits = httpx.Limits(max_connections=None, max_keepalive_connections=20)
            self._pools[os.getpid()] = httpx.AsyncClient(verify=self._tls, limits=limits)
        return self._pools[os.getpid()]

    async def _close(self) -> None:
        if pool := self._pools.pop(os.getpid(), None):
            await pool.aclose()

    async def _result(self, call: Call[T]) -> T:
        call.timeout = call.timeout or _TIMEOUT_DEFAULT
        response = await self._respond(call, "application/json")
        return call.decode_result(response.content)

    async def _items(self, call: Call[T], options: Mapping[str, Any]) -> AsyncGenerator[T, None]:
        deadline = time.monotonic() + (call.timeout or math.inf)
        response = await self._respond(call, "text/event-stream")
        resumption = Resumption(call.method.resume, call.body, random.random) if call.method.resume else None
        call.resumption = resumption

        while True:
            url, opened_at = self._preferred[call.method.path], time.monotonic()
            try:
                async with aclosing(response), aclosing(read_events(call, response, deadline)) as events:
                    found: httpx.Response | Event | None = await anext(events, None)
                    while isinstance(found, tuple):
                        event, data = found
                        if event == b"message":
                            if resumption:
                                resumption.handle_item(data)
                            yield call.decode_result(data)
                        elif resumption and event == b"position":
                            resumption.handle_position(data)
                        elif resumption and event == b"move":
                            self._avoid(url, call.method.path)
                            move = asyncio.create_task(self._try_move(call, options, resumption, deadline))
                            found = await race_move(events, move, resumption.hold_time())
                            continue
                        found = await anext(events, None)

                if found is None:
                    return
                response = found
            except RpcError as error:
                if not resumption:
                    raise
                if error.code == "unavailable" and error.reason != "Unauthenticated":
                    self._avoid(url, call.method.path)
                response = await self._resume(call, options, resumption, error, opened_at, deadline)

    async def _try_move(
        self, call: Call[T], options: Mapping[str, Any], resumption: Resumption, deadline: float
    ) -> httpx.Response | None:
        """Returns the continuation of a stream that still works, if a node accepts it."""
        call.headers[MOVE_HEADER] = "yes"
        try:
            await self._prepare_continuation(call, options, resumption, deadline)
            return await self._respond(call, "text/event-stream")
        except (RpcError, CannotResume):
            return None
        finally:
            del call.headers[MOVE_HEADER]

    async def _prepare_continuation(
        self, call: Call[T], options: Mapping[str, Any], resumption: Resumption, deadline: float
    ) -> None:
        call.headers[HEADER], call.body = resumption.next_call(call.method.result)
        if call.timeout:
            call.timeout = deadline - time.monotonic()
            if call.timeout <= 0:
                raise call.timed_out()
        # The token can have expired.
        call.headers |= await self._renew_headers(options)

    async def _resume(
        self,
        call: Call[T],
        options: Mapping[str, Any],
        resumption: Resumption,
        error: RpcError,
        opened_at: float,
        deadline: float,
    ) -> httpx.Response:
        """Makes calls until one continues the stream that `error` has ended."""
        broken_by = error
        try:
            delay = resumption.handle_break(error, time.monotonic() - opened_at)
            while delay is not None:
                if self._on_interruption:
                    self._on_interruption(error, resumption.interrupted_for(time.monotonic()))
                await asyncio.sleep(min(delay, deadline - time.monotonic()))
                await self._prepare_continuation(call, options, resumption, deadline)

                try:
                    return await self._respond(call, "text/event-stream")
                except RpcError as failure:
                    error = failure
                delay = resumption.handle_failed_call(error, time.monotonic(), has_timeout=bool(call.timeout))
        except CannotResume as why:
            message = f"cannot resume the stream: {why}; last error: {error}"
            raise call.error(message, "cancelled", "StreamAborted", "yes") from error

        if error is broken_by or isinstance(error, MethodError):
            raise error
        raise call.error(f"cannot resume the stream: {error}", error.code, error.reason, "yes") from error

    async def _respond(self, call: Call[T], accept: str) -> httpx.Response:
        with self._histories.open(call.method.path, call.request_id) as history:
            history.add_doubt(call.sent_elsewhere_at)
            call.history = history
            return await self._attempt(call, accept)

    async def _attempt(self, call: Call[T], accept: str) -> httpx.Response:
        """Makes attempts until one succeeds."""
        path = call.method.path
        first = self._urls.index(self._preferred.setdefault(path, self._preferred_default))
        timeout = call.timeout or _TIMEOUT_DEFAULT
        retries = Retries(
            self._urls[first:] + self._urls[:first],
            call.history,
            now=time.monotonic(),
            timeout=timeout,
            is_read=call.method.retry == "read",
            random=random.random,
        )

        # A move that waits at one node must not keep its stream from the other ones.
        end = min(retries.deadline, time.monotonic() + (_TIMEOUT_DEFAULT if MOVE_HEADER in call.headers else math.inf))

        running: dict[asyncio.Task[httpx.Response | _Failure], str] = {}
        watches: dict[str, asyncio.Task[None]] = {}
        try:
            while (now := time.monotonic()) < end:
                start, url = retries.next_attempt(now) or (retries.deadline, "")
                if start <= now:
                    age = retries.handle_start(url, now)
                    running[asyncio.create_task(self._run(call, url, accept, retries.deadline, age))] = url
                    if len(self._urls) > 1:
                        watches[url] = asyncio.create_task(self._wait_until_stuck(url, timeout))
                elif running:
                    tasks: list[asyncio.Task[Any]] = [*running, *watches.values()]
                    await asyncio.wait(tasks, timeout=min(start, end) - now, return_when="FIRST_COMPLETED")

                    for url in [url for url, watch in watches.items() if watch.done()]:
                        watches.pop(url).result()
                        retries.handle_stuck(url)

                    for task in [task for task in running if task.done()]:
                        url, result = running.pop(task), task.result()
                        if watch := watches.pop(url, None):
                            watch.cancel()
                        if isinstance(result, httpx.Response):
                            self._preferred[path] = url
                            return result
                        retries.handle_failure(url, *result, time.monotonic())
                elif url:
                    await asyncio.sleep(start - now)
                else:
                    break

            for url in running.values():
                self._avoid(url, path)
            message = f"no response within {timeout} s"
            timed_out = call.error(message, "deadline_exceeded", "DeadlineExceeded", "no")
            raise retries.outcome(timed_out, call.first_sent_at())
        finally:
            retries.handle_end()
            for unfinished in (*running, *watches.values()):
                unfinished.cancel()
            for unused in await asyncio.gather(*running, return_exceptions=True):
                if isinstance(unused, httpx.Response):
                    await unused.aclose()

    async def _run(
        self, call: Call[T], url: str, accept: str, deadline: float, age: float | None
    ) -> httpx.Response | _Failure:
        """Makes one attempt, with the probes that a write or a continuation needs before and after it."""
        rule = call.method.retry
        started_at = time.monotonic()
        limit = min(_CONNECT_TIMEOUT, (deadline - started_at) / 2)

        # A write gets no backup, so it can leave a silent node only before it is sent.
        is_doubtful = started_at - self._responded_at.get(url, -math.inf) > _RESPONSE_AGE_MAX
        can_fail_over = rule in ("idempotent", "keyed") and len(self._urls) > 1 and limit >= _CHECK_TIMEOUT_MIN
        if is_doubtful and can_fail_over and await self._probe(url, limit) == "silent":
            message = f"cannot connect to {url}: no response to GET /livez"
            return call.error(message, "unavailable", "ConnectFailed", "no"), 0, True

        needs_probe = call.resumption is not None and call.resumption.needs_probe
        had_node = needs_probe and await self._has_node(call, url, limit)

        age = None if age is None else age + time.monotonic() - started_at
        result = await self._send(call, url, accept, deadline, age)
        if isinstance(result, httpx.Response):
            return result

        error, retry_after = result
        if call.resumption:
            call.resumption.handle_failed_attempt(error, time.monotonic(), had_node=had_node)

        # Unless its node has stopped, the attempt of an idempotent write can still be running.
        if rule == "idempotent" and error.status is None and error.executed != "no":
            return error, retry_after, await self._probe(url, limit) == "stopped"
        return error, retry_after, rule in ("read", "keyed")

    async def _wait_until_stuck(self, url: str, timeout: float) -> None:
        while True:
            await asyncio.sleep(self._backup_after or timeout / 4)
            if await self._probe(url, min(_CONNECT_TIMEOUT, timeout / 4)) == "silent":
                return

    async def _probe(self, url: str, limit: float) -> Literal["reachable", "stopped", "silent"]:
        """Sends `GET /livez`. Any status counts, because a proxy or a mounted router may lack this path."""
        try:
            async with asyncio.timeout(limit):
                await self._pool().get(f"{url}/livez", timeout=None)
        except TimeoutError:
            self._avoid_for_all_methods(url)
            return "silent"
        except (httpx.RequestError, OSError) as cause:
            return "stopped" if isinstance(cause, httpx.ConnectError) else "reachable"

        self._responded_at[url] = time.monotonic()
        return "reachable"

    async def _has_node(self, call: Call[T], url: str, limit: float) -> bool:
        """Returns whether a node runs behind any proxies. It rejects a `GET` without calling the method."""
        try:
            response = await self._pool().get(call.method.url(url), headers=call.headers, timeout=limit)
            return not response.is_server_error
        except (httpx.RequestError, OSError):
            return False

    async def _send(
        self, call: Call[T], url: str, accept: str, deadline: float, age: float | None
    ) -> httpx.Response | tuple[RpcError, float]:
        """Sends one request. httpx neither retries it nor follows a redirect."""
        remaining = max(deadline - time.monotonic(), 0.001)
        headers = call.headers | {"content-type": "application/json", "accept": accept}
        if call.timeout:
            headers["rpcnet-timeout-ms"] = str(math.ceil(remaining * 1000))
        if call.request_id and age is not None:
            headers["rpcnet-retry-age-ms"] = str(math.ceil(age * 1000))

        request = self._pool().build_request(
            "POST",
            call.method.url(url),
            content=call.body,
            headers=headers,
            timeout=httpx.Timeout(None, connect=min(_CONNECT_TIMEOUT, remaining / 2)),
        )

        retry_after = ""
        try:
            response = await self._pool().send(request, stream=True)
            self._responded_at[url] = time.monotonic()

            success = 202 if call.method.verb == "start" else 200
            is_result = response.status_code == success and accept in response.headers.get("content-type", "")
            if is_result and call.headers.get(HEADER, START) != START and HEADER not in response.headers:
                # The node has not checked the position, and may send the stream from its start.
                await response.aclose()
                message = f"{url} cannot resume streams: let proxies pass the header {HEADER}"
                error = call.error(message, "unimplemented", "IncompatibleMethod", "no")
                error.status = 501
                return error, 0

            if not is_result or accept == "application/json":
                async with aclosing(response):
                    await response.aread()
            if is_result:
                return response

            retry_after = response.headers.get("retry-after", "")
            executed = response.headers.get("rpcnet-executed")
            error = call.decode_error(response.content, response.status_code, executed)
            if error.status == 404 and error.reason == "Unspecified" and executed is None:
                # No proof: nginx also responds with 404 if it lacks the error page for a lost connection.
                message = f"status 404 from {request.url}: check the port and the prefix of the node, and its proxy"
                error = call.error(message, "unimplemented", "UnknownMethod", "unknown")
                error.status = 404
        except (httpx.ConnectError, httpx.ConnectTimeout) as cause:
            error = call.error(f"cannot connect to {url}: {cause!r}", "unavailable", "ConnectFailed", "no")
            self._avoid_for_all_methods(url)
        except (httpx.RequestError, OSError) as cause:
            message = f"lost the connection to {url}: {cause!r}"
            error = call.error(message, "unavailable", "ConnectionLost", "unknown")

        if is_transient(error) or (call.method.resume and isinstance(error, MethodError)):
            self._avoid(url, call.method.path)
        return error, float(retry_after) if retry_after.isdecimal() else 0

    def _avoid(self, url: str, path: str) -> None:
        """Lets further calls of the method start with the node after this one."""
        self._preferred[path] = self._skip(url, self._preferred[path])

    def _avoid_for_all_methods(self, url: str) -> None:
        self._preferred_default = self._skip(url, self._preferred_default)
        for path in self._preferred:
            self._avoid(url, path)

    def _skip(self, url: str, preferred: str) -> str:
        return self._urls[(self._urls.index(url) + 1) % len(self._urls)] if preferred == url else preferred


class AsyncClient(BaseClient):
    """The base of the clients for asyncio. A client belongs to one event loop."""

    async def close(self) -> None:
        """Closes the connections."""
        await self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _call(self, method: Method[T], arguments: dict[str, Any], options: Mapping[str, Any]) -> T:
        return await self._result(self._prepare(method, arguments, options))

    def _stream(
        self, method: Method[T], arguments: dict[str, Any], options: Mapping[str, Any]
    ) -> AsyncGenerator[T, None]:
        return self._items(self._prepare(method, arguments, options), options)
