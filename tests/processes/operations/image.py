"""Connects the last stage of deploy/Containerfile to stores with TLS. Needs root.

The image is simulated: a root folder with the C library, and with the files that the stage copies. The authority of the test stands for a
public one, and is in the bundle of the package ca-certificates, which the Rust image has installed.
"""

import pathlib
import re
import shutil
import subprocess
import unittest

from pods import DEPLOY, PROGRAM, RUN, SECRETS, run, shell, start, wait_for

LAST_STAGE = (DEPLOY / "Containerfile").read_text().split("\nFROM ")[-1]
BUNDLE = pathlib.Path("/etc/ssl/certs/ca-certificates.crt")
STORES = [
    "rediss://localhost:6379?timeout=60",
    "postgres://postgres@localhost/postgres?sslmode=verify-full&timeout=60",
    "postgres://postgres@localhost/postgres?sslrootcert=system&timeout=60",
]


def start_stores() -> list[subprocess.Popen[bytes]]:
    certificate, key = SECRETS / "worker/tls.crt", SECRETS / "worker/tls.key"
    tls = ["--tls-port", "6379", "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"]
    redis = start("redis", "redis-server", "--bind", "127.0.0.1", "--port", "0", "--dir", RUN, *tls)

    programs, data = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin")), RUN / "postgres"
    run("install", "-d", "-o", "postgres", data)
    run(programs / "initdb", "--auth=trust", "--no-sync", "--no-locale", data, user="postgres", cwd=RUN)
    run("install", "-o", "postgres", "-m", "600", certificate, data / "server.crt")
    run("install", "-o", "postgres", "-m", "600", key, data / "server.key")
    postgres = start("postgres", programs / "postgres", "-D", data, "-k", data, "-c", "ssl=on", user="postgres", cwd=RUN)

    wait_for("Redis", lambda: "Ready to accept" in (RUN / "redis.out").read_text())
    wait_for("PostgreSQL", lambda: "ready to accept" in (RUN / "postgres.log").read_text())
    return [redis, postgres]


def create_image(root: pathlib.Path) -> None:
    bundle = RUN / BUNDLE.name
    bundle.write_bytes(BUNDLE.read_bytes() + (SECRETS / "ca.crt").read_bytes())
    first_stage = {"/compute": PROGRAM, "/rpcnet": PROGRAM.with_name("rpcnet"), str(BUNDLE): bundle}

    for library in re.findall(r"/\S+", run("ldd", PROGRAM)):
        run("install", "-D", library, f"{root}{library}")
    for source, target in re.findall(r"^COPY --from=build (\S+) (\S+)$", LAST_STAGE, re.MULTILINE):
        name = pathlib.Path(source).name if target.endswith("/") else ""
        run("install", "-D", first_stage[source], f"{root}{target}{name}")

    # The container runtime provides this file.
    (root / "etc").mkdir(exist_ok=True)
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")


def start_worker(root: pathlib.Path, store: str) -> str:
    """Returns the first line of a worker that has started, or its error."""
    [user] = re.findall(r"^USER (\S+)$", LAST_STAGE, re.MULTILINE)
    command = [str(shutil.which("chroot")), f"--userspec={user}", str(root), "/compute"]

    pipe = subprocess.PIPE
    with subprocess.Popen(command, env={"RPCNET_STORE": store}, stdout=pipe, stderr=pipe, text=True) as worker:
        assert worker.stdout
        line = next((line for line in worker.stdout if line.startswith("http=")), "")
        worker.kill()
        return line or worker.communicate()[1]


class Image(unittest.TestCase):
    def test_verifies_the_stores_with_the_root_certificates_that_it_copies(self) -> None:
        shell("mount -t tmpfs tmpfs /run")
        run(DEPLOY / "create-secrets", SECRETS)
        for server in start_stores():
            self.addCleanup(server.wait)
            self.addCleanup(server.terminate)

        root = RUN / "image"
        create_image(root)

        for store in STORES:
            self.assertRegex(start_worker(root, store), "^http=", store)

        shutil.rmtree(root / "etc/ssl")
        for store in STORES:
            self.assertRegex(start_worker(root, store), "certificate|TLS handshake", store)
