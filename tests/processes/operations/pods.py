"""Runs the container of deploy/kubernetes.yaml in network namespaces, with the environment, probes and timings of the manifest."""

import contextlib
import http.client
import itertools
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import threading
import time
from typing import NamedTuple

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "deploy"
PROGRAM = pathlib.Path(os.environ.get("RPCNET_BIN_DIR", ROOT / "target/debug")) / "compute"
DEPLOYMENT, SEED_SERVICE, HTTP_SERVICE, DISRUPTION_BUDGET, NETWORK_POLICY = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
POD = DEPLOYMENT["spec"]["template"]["spec"]
[CONTAINER] = POD["containers"]
PORTS = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}
DOMAIN = "default.svc.cluster.local"
# The test mounts an empty file system here.
RUN = pathlib.Path("/run")
SECRETS = RUN / "created"


class Network(NamedTuple):
    """The text around the number of a host in its address, and the flags of `ip address add`."""

    prefix: str
    suffix: str
    flags: str


IPV4 = Network("10.0.0.", "/24", "")
# Without `nodad`, no process could bind an address in its first second.
IPV6 = Network("fd00:10::", "/64", "nodad")


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    result = subprocess.run(command, capture_output=True, text=True, **options)
    assert result.returncode == 0, f"{command} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def shell(script):
    return run("sh", "-ec", script)


def wait_for(description, condition):
    """Returns the first true result of `condition`. A connection error counts as false."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as error:
            result = error
        time.sleep(0.2)
    logs = "".join(f"\n--- {log.name}\n{log.read_text()[-2000:]}" for log in sorted(RUN.glob("*.log")))
    raise AssertionError(f"timed out while waiting for {description}: {result}{logs}")


def start(name, *command, **options):
    """Starts a process that writes to NAME.out and NAME.log. It ends with the test's PID namespace at the latest."""
    with open(RUN / f"{name}.out", "w") as out, open(RUN / f"{name}.log", "w") as log:
        return subprocess.Popen(command, stdout=out, stderr=log, **options)


class TestCluster:
    """A bridge, a DNS server for the headless service, and the secrets. Each test file can create one."""

    def __init__(self, has_stores: bool = False, network: Network = IPV4) -> None:
        self.has_stores, self.network = has_stores, network
        self.seed_name = SEED_SERVICE["metadata"]["name"]
        assert os.environ.get("RPCNET_ISOLATED"), "this test changes network and mounts; start it with tests/processes/operations/run"
        shell(f"""mount -t tmpfs tmpfs /run
            ip link add pods address 02:00:00:00:00:01 type bridge
            ip address add {network.prefix}1{network.suffix} dev pods {network.flags}
            ip link set pods up
            printf 'nameserver {network.prefix}1\nsearch {DOMAIN}\n' >/run/resolv.conf
            touch /run/hosts""")
        # With systemd, this file is a link into /run.
        resolver = pathlib.Path("/etc/resolv.conf").resolve()
        if resolver.is_relative_to(RUN):
            run("install", "-D", "/dev/null", resolver)
        run("mount", "--bind", "/run/resolv.conf", resolver)
        run(DEPLOY / "create-secrets", SECRETS)
        self.pods, self.numbers, self.lock = [], itertools.count(2), threading.Lock()
        options = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/", "--addn-hosts=/run/hosts"]
        self.dns = start("dns", "dnsmasq", *options)
        wait_for("the DNS server", lambda: "/run/hosts" in (RUN / "dns.log").read_text())
        self.client_tls = ssl.create_default_context(cafile=SECRETS / "ca.crt")
        self.client_tls.load_cert_chain(SECRETS / "client/tls.crt", SECRETS / "client/tls.key")
        self.client_tls.check_hostname = False

    def start_pod(self, role: str = "worker", variables: dict[str, str] | None = None) -> "Pod":
        pod = Pod(next(self.numbers), role, self.client_tls, self.has_stores, self.network, variables)
        self.pods.append(pod)
        self.update_dns()
        return pod

    def start_workers(self, count):
        workers = [self.start_pod() for _ in range(count)]
        wait_for("ready pods", lambda: all(pod.is_ready for pod in workers))
        self.wait_until_converged()
        return workers

    def wait_until_converged(self):
        expected = {f'cluster_members{{state="alive"}} {len(self.pods)}', "cluster_quorum_held 1"}
        for pod in self.pods:
            wait_for(f"{expected} at {pod.name}", lambda: expected <= set(pod.get("/metrics").splitlines()))

    def delete_pod(self, pod):
        """Runs `preStop`, sends SIGTERM, and waits for the rest of the grace period. Packets to the address are then lost."""
        pod.deleted_at = time.monotonic()
        pre_stop = CONTAINER["lifecycle"]["preStop"]["sleep"]["seconds"]
        time.sleep(pre_stop)
        pod.process.terminate()
        code = pod.process.wait(POD["terminationGracePeriodSeconds"] - pre_stop)
        assert code == 0, f"{pod.name} exited with {code}"
        shell(f"ip link delete {pod.name}; ip netns delete {pod.name}")
        self.pods.remove(pod)
        self.update_dns()

    def update_dns(self):
        with self.lock:
            name = f"{self.seed_name}.{DOMAIN}"
            (RUN / "hosts.new").write_text("".join(f"{pod.ip} {name}\n" for pod in list(self.pods)))
            (RUN / "hosts.new").replace(RUN / "hosts")
            self.dns.send_signal(signal.SIGHUP)


# The values that the commands of the book put into the ConfigMap and the secret.
STATED = {"RPCNET_CLUSTER": "default", "RPCNET_STORE": "memory?window=5min"}


class Pod:
    """A worker, or the load generator if `role` is "client". `variables` replace those of the manifest."""

    def __init__(
        self, number: int, role: str, client_tls: ssl.SSLContext, has_store: bool, network: Network, variables: dict[str, str] | None
    ) -> None:
        self.name, self.ip, self.role, self.client_tls = f"{role}-{number}", f"{network.prefix}{number}", role, client_tls
        self.is_ready, self.deleted_at, self.liveness = False, float("inf"), []
        shell(f"""ip netns add {self.name}
            ip link add {self.name} type veth peer name eth0 netns {self.name}
            ip link set {self.name} master pods up
            ip -n {self.name} address add {self.ip}{network.suffix} dev eth0 {network.flags}
            ip -n {self.name} link set eth0 up
            ip -n {self.name} route add default via {network.prefix}1
            ip -n {self.name} link set lo up""")
        mount = CONTAINER["volumeMounts"][0]["mountPath"]
        script = f'mkdir -p {mount} && mount --bind {SECRETS / role} {mount} && exec "$0" "$@"'
        command = [shutil.which("ip"), "netns", "exec", self.name, "sh", "-c", script, PROGRAM]
        store = {"RPCNET_STORE": f"redb:{RUN / self.name}.redb?window=5min"} if has_store else {}
        self.variables = (variables or self.environment()) | store | {"HOSTNAME": self.name}
        self.process = start(self.name, *command, *([role] if role == "client" else []), env=self.variables)
        for probe in [("readinessProbe", self.set_ready), ("livenessProbe", self.liveness.append)]:
            threading.Thread(target=self.run_probe, args=probe, daemon=True).start()

    def environment(self):
        values = {"HOSTNAME": self.name}
        for variable in CONTAINER["env"]:
            match variable:
                case {"value": text}:
                    value = re.sub(r"\$\((\w+)\)", lambda reference: values[reference[1]], text)
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = {"status.podIP": self.ip, "metadata.name": self.name}[path]
                case {"valueFrom": {"configMapKeyRef": _}}:
                    value = STATED["RPCNET_CLUSTER"]
                case {"name": "RPCNET_STORE"}:
                    value = STATED["RPCNET_STORE"]
                case _:
                    value = (SECRETS / self.role / variable["valueFrom"]["secretKeyRef"]["key"]).read_text()
            values[variable["name"]] = value
        return values

    def set_ready(self, is_ready):
        self.is_ready = is_ready

    def run_probe(self, name, report):
        """Reports each success, and failures from the threshold on. Like the kubelet, it has no certificate and checks none."""
        probe, failures = CONTAINER[name], 0
        target = probe["httpGet"]
        assert target["scheme"] == "HTTPS"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        while self.process.poll() is None:
            try:
                self.get(target["path"], port=target["port"], timeout=probe["timeoutSeconds"], tls=tls)
                failures = 0
            except (OSError, http.client.HTTPException):
                failures += 1
            if not 0 < failures < probe["failureThreshold"]:
                report(failures == 0)
            time.sleep(probe["periodSeconds"])

    def connect(self, port="https", timeout=30, tls=None):
        return http.client.HTTPSConnection(self.ip, PORTS[port], timeout=timeout, context=tls or self.client_tls)

    def get(self, path, **options):
        with contextlib.closing(self.connect(**options)) as connection:
            token = (SECRETS / "monitoring.token").read_text().strip()
            connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if path == "/metrics" else {})
            response = connection.getresponse()
            text = response.read().decode()
        if response.status != 200:
            raise OSError(f"{path} returned {response.status}: {text}")
        return text

    def output(self):
        """Returns the complete lines of the standard output."""
        return (RUN / f"{self.name}.out").read_text().split("\n")[:-1]
