"""HTTP servers on the loopback interface that answer each request with the next step of a script."""

import contextlib
import http.server
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import threading
import types
from collections.abc import Iterator

CORS = {"Access-Control-Allow-Origin": "*", "Access-Control-Allow-Headers": "*", "Access-Control-Expose-Headers": "*"}
PATIENCE = 60


def respond(status, body, headers=None):
    def step(handler):
        data = body.encode()
        handler.start(status, {"Content-Type": "application/json", "Content-Length": len(data), **(headers or {})})
        handler.wfile.write(data)

    return step


def ok(value):
    return respond(200, json.dumps(value))


def fail(status, reason, executed, headers=None, **more):
    body = {"code": "unavailable", "reason": reason, "executed": executed, "message": "scripted", **more}
    return respond(status, json.dumps(body), {"Rpcnet-Executed": executed, **(headers or {})})


def echo(handler):
    ok(handler.server.requests[-1].body["value"])(handler)


def close(handler):
    handler.close_connection = True
    handler.connection.shutdown(socket.SHUT_RDWR)


def hang(handler):
    """Waits until the client closes the connection."""
    with contextlib.suppress(ConnectionError):
        handler.rfile.read(1)
    handler.close_connection = True
    handler.server.cancelled.set()


def freeze(handler):
    """Lets the node ignore probes from now on."""
    handler.server.is_frozen = True


def stop(handler):
    """Closes the port, and then the connection."""
    handler.server.shutdown()
    handler.server.socket.close()
    close(handler)


def await_probes(handler):
    """Waits until the node has responded to five further probes."""
    for _ in range(5):
        handler.server.probed.clear()
        if not handler.server.probed.wait(PATIENCE):
            return


def events(text, headers=None):
    """Starts a stream, which ends with the connection. Sends single bytes, to split characters and lines."""

    def step(handler):
        handler.start(200, {"Content-Type": "text/event-stream", "Connection": "close", **(headers or {})})
        with contextlib.suppress(ConnectionError):
            for byte in text.encode():
                handler.wfile.write(bytes([byte]))

    return step


def steps(*parts):
    return lambda handler: [part(handler) for part in parts]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def start(self, status, headers):
        self.send_response(status)
        for name, value in (CORS | headers).items():
            self.send_header(name, str(value))
        self.end_headers()

    def do_OPTIONS(self):
        self.start(204, {})

    def do_GET(self):
        if self.server.is_frozen:
            hang(self)
            return

        with contextlib.suppress(ConnectionError):
            respond(self.server.probe_status, "ok", {"Connection": "close"})(self)
        self.server.probed.set()

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append(types.SimpleNamespace(path=self.path, headers=self.headers, body=body))
        self.server.called.set()

        step = self.server.script.pop(0) if self.server.script else fail(500, "ScriptEnded", "yes")
        step(self)

    def log_message(self, *_):
        pass


class Node(http.server.ThreadingHTTPServer):
    def __init__(self, *script):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.script = list(script)
        self.requests = []
        self.is_frozen = False
        self.probe_status = 200
        self.probed = threading.Event()
        self.called = threading.Event()
        self.cancelled = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def header(self, name):
        return [request.headers[name] for request in self.requests]


@contextlib.contextmanager
def real_node(origins, stall_after=None):
    """Runs `samples-server`, and kills it with SIGKILL when its stream of tokens stalls."""
    command = [f"{os.environ['RPCNET_BIN_DIR']}/samples-server", *origins]
    variables = {} if stall_after is None else {"STALL_AFTER": str(stall_after)}

    with subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        url = server.stdout.readline().split()[0].replace("http=", "http://")
        killer = threading.Thread(target=lambda: server.stdout.readline() and server.kill())
        killer.start()
        try:
            yield types.SimpleNamespace(url=url, process=server)
        finally:
            server.terminate()
            killer.join()


@contextlib.contextmanager
def stopped_node():
    """Holds a port that refuses connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield types.SimpleNamespace(url=f"http://127.0.0.1:{unused.getsockname()[1]}")


@contextlib.contextmanager
def unreachable_node() -> Iterator[types.SimpleNamespace]:
    """Holds a port that drops SYNs, because the queue of its connections is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        yield types.SimpleNamespace(url=f"http://127.0.0.1:{full.getsockname()[1]}")


@contextlib.contextmanager
def behind_nginx(node: Node) -> Iterator[types.SimpleNamespace]:
    """Runs nginx with the error page of its sample configuration, but without the file of that page."""
    with tempfile.TemporaryDirectory() as folder, socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        paths = "".join(f"{kind}_temp_path {folder}/temp;" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        pathlib.Path(folder, "nginx.conf").write_text(f"""
            daemon off; pid {folder}/pid; events {{}}
            http {{ access_log off; {paths} server {{
                listen {address};
                location / {{ proxy_pass {node.url}; }}
                error_page 500 502 503 504 /50x.html;
                location = /50x.html {{ root /nonexistent; }}
            }} }}""")

        # nginx takes over the sockets in this variable, which must not block.
        listener.setblocking(False)
        command = ["/usr/sbin/nginx", "-e", f"{folder}/log", "-c", f"{folder}/nginx.conf"]
        with subprocess.Popen(command, env={"NGINX": f"{listener.fileno()};"}, pass_fds=[listener.fileno()]) as nginx:
            try:
                yield types.SimpleNamespace(url=f"http://{address}")
            finally:
                nginx.terminate()
