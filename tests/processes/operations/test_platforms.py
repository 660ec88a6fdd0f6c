"""Runs workers with late DNS records, behind a port-forward, and with the variables of other platforms."""

import json
import re
import time
import unittest

import yaml

from pods import DEPLOY, PROGRAM, ROOT, RUN, SECRETS, STATED, Pod, TestCluster, run, shell, start, wait_for

COMMAND = PROGRAM.with_name("rpcnet")


def call_square(*prefix: object) -> str:
    return run(*prefix, COMMAND, "call", "Compute/square", '{"n": 3}').strip()


class Platforms(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = TestCluster()

    def tearDown(self) -> None:
        while self.cluster.pods:
            process = self.cluster.pods.pop().process
            process.kill()
            process.wait()
        self.publish_pods_as("compute-nodes")

    def publish_pods_as(self, name: str) -> None:
        self.cluster.seed_name = name
        self.cluster.update_dns()

    def start_ready_pods(self, count: int, variables: dict[str, str] | None = None) -> list[Pod]:
        pods = [self.cluster.start_pod(variables=variables) for _ in range(count)]
        wait_for("ready pods", lambda: all("worker is ready" in (RUN / f"{pod.name}.log").read_text() for pod in pods))
        return pods

    def wait_until_joined(self) -> None:
        expected = f'cluster_members{{state="alive"}} {len(self.cluster.pods)}'
        wait_for(expected, lambda: all(expected in pod.get("/metrics") for pod in self.cluster.pods))

    def assert_top_shows_all_pods(self, *prefix: object) -> None:
        workers = json.loads(run(*prefix, COMMAND, "top", "-n", "1", "--interval", "100ms", "--json"))["workers"]
        self.assertCountEqual([worker["name"] for worker in workers if worker["calls"]], [pod.name for pod in self.cluster.pods], workers)

    def test_pods_have_no_quorum_while_their_seed_has_no_address(self) -> None:
        self.publish_pods_as("unrelated")
        pods = self.start_ready_pods(3)
        time.sleep(6.5)  # A node founds a cluster after 5 s.
        for pod in pods:
            self.assertIn("cluster_quorum_held 0", pod.get("/metrics").splitlines())

        self.publish_pods_as("compute-nodes")
        self.cluster.wait_until_converged()

    def test_the_command_works_in_a_pod_and_through_a_port_forward(self) -> None:
        first, second = self.start_ready_pods(2)
        self.wait_until_joined()
        variables = [f"{name}={value}" for name, value in first.variables.items()]
        self.assert_top_shows_all_pods("nsenter", "--net", "--mount", f"--target={first.process.pid}", "env", *variables)

        # Like `kubectl port-forward`, this connects the loopback interfaces of two networks.
        shell("ip netns add laptop; ip -n laptop link set lo up")
        for network, *ends in [
            (first.name, "UNIX-LISTEN:/run/forward,fork", "TCP:127.0.0.1:7001"),
            ("laptop", "TCP4-LISTEN:17001,bind=127.0.0.1,fork", "UNIX:/run/forward"),
        ]:
            forward = start(f"forward-{network}", "ip", "netns", "exec", network, "socat", "-d", "-d", *ends)
            self.addCleanup(forward.wait)
            self.addCleanup(forward.kill)
            wait_for("the forward", lambda: "listening" in (RUN / f"forward-{network}.log").read_text())

        laptop = ["ip", "netns", "exec", "laptop", "env", "RPCNET_SEEDS=localhost:17001", f"RPCNET_SECURITY={SECRETS}/client/security.toml"]
        self.assertEqual(call_square(*laptop, "RPCNET_CLUSTER=default"), "9")
        self.assert_top_shows_all_pods(*laptop)
        self.assertRegex(run(*laptop, COMMAND, "why", second.name), "(?s)2 of 2 nodes responded.*No problem found")

    def test_a_worker_with_only_a_wildcard_for_calls_is_called_from_another_host(self) -> None:
        [pod] = self.start_ready_pods(1, STATED | {"RPCNET_RPC_ADDRESS": "0.0.0.0:7001", "RPCNET_ALLOW_PLAINTEXT": "true"})
        self.assertEqual(call_square("env", f"RPCNET_SEEDS={pod.ip}:7001", "RPCNET_CLUSTER=default", "RPCNET_ALLOW_PLAINTEXT=true"), "9")

    def test_the_replicas_of_compose_find_their_addresses(self) -> None:
        variables = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]["compute"]["environment"]
        variables = {name: STATED[name] if value.startswith("${") else value for name, value in variables.items()}
        variables["RPCNET_MONITORING_TOKEN"] = (SECRETS / "monitoring.token").read_text()  # as its entrypoint does

        # The first one starts before the name has an address.
        pods = self.start_ready_pods(1, variables)
        self.publish_pods_as("compute")
        pods += self.start_ready_pods(2, variables)
        self.wait_until_joined()
        for pod in pods:
            self.assertIn(f"gossip={pod.ip}:7946", pod.output()[0])

    def test_a_name_sets_the_address(self) -> None:
        (RUN / "named").write_text("10.0.0.200 outside\n")
        run("mount", "--bind", RUN / "named", "/etc/hosts")
        self.addCleanup(run, "umount", "/etc/hosts")

        variables = {"RPCNET_GOSSIP_ADDRESS": "0.0.0.0:7946", "RPCNET_REACHABLE_AT": "outside", "RPCNET_ALLOW_PLAINTEXT": "true"}
        [pod] = self.start_ready_pods(1, STATED | variables)
        self.assertIn("gossip=10.0.0.200:7946", pod.output()[0])

    def test_the_recipe_for_one_port_serves_http_calls(self) -> None:
        [recipe] = re.findall(r"(.*) exec /compute", (ROOT / "book/src/operations/platforms.md").read_text())
        variables = dict(pair.split("=") for pair in recipe.replace("$PORT", "8080").split())
        token = "call-token"
        [pod] = self.start_ready_pods(1, STATED | variables | {"RPCNET_CALL_TOKEN": token})

        curl = ["curl", "--silent", "--header", "Host: compute.example", "--json", '{"n": 3}', f"http://{pod.ip}:8080/api/Compute/square"]
        self.assertEqual(run(*curl, "--oauth2-bearer", token).strip(), "9")
        self.assertIn("unauthenticated", run(*curl))
