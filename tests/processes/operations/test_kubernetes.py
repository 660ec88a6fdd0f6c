"""Checks the manifest against the schemas of Kubernetes, and restarts its pods under load."""

import contextlib
import http.client
import random
import threading
import time
import tomllib
import unittest
from concurrent.futures import ThreadPoolExecutor

import kubernetes_validate

from pods import CONTAINER, DEPLOY, DEPLOYMENT, DISRUPTION_BUDGET, HTTP_SERVICE, NETWORK_POLICY, POD, ROOT, SEED_SERVICE, TestCluster, wait_for

# A deleted pod gets new connections for this long. It exceeds the 2 s in which a draining worker accepts calls, so `preStop` is needed.
ENDPOINT_DELAY_SECONDS = 3


class Manifest(unittest.TestCase):
    def test_matches_the_schemas_of_kubernetes(self):
        for version in ["1.30", "1.37"]:
            for resource in [DEPLOYMENT, SEED_SERVICE, HTTP_SERVICE, DISRUPTION_BUDGET, NETWORK_POLICY]:
                kubernetes_validate.validate(resource, version, strict=True)
            with self.assertRaises(kubernetes_validate.ValidationError):
                kubernetes_validate.validate(SEED_SERVICE | {"spec": {"clusterIp": "None"}}, version, strict=True)

    def test_all_selectors_match_the_pods(self):
        labels = DEPLOYMENT["spec"]["template"]["metadata"]["labels"]
        for resource in [DEPLOYMENT, SEED_SERVICE, HTTP_SERVICE, DISRUPTION_BUDGET]:
            selector = resource["spec"]["selector"]
            self.assertLessEqual(selector.get("matchLabels", selector).items(), labels.items())

    def test_the_network_policy_opens_all_ports_of_the_pods(self) -> None:
        opened = {(port["port"], port.get("protocol")) for rule in NETWORK_POLICY["spec"]["ingress"] for port in rule["ports"]}
        self.assertEqual(opened, {(port["containerPort"], port.get("protocol")) for port in CONTAINER["ports"]})

    def test_the_network_policy_opens_nothing_to_other_namespaces(self) -> None:
        for rule in NETWORK_POLICY["spec"]["ingress"]:
            self.assertEqual({kind for source in rule.get("from", []) for kind in source}, {"podSelector"}, rule)

    def test_the_grace_period_covers_the_longest_shutdown(self):
        [drain] = [int(variable["value"]) for variable in CONTAINER["env"] if variable["name"] == "RPCNET_DRAIN_SECONDS"]
        self.assertEqual(POD["terminationGracePeriodSeconds"], CONTAINER["lifecycle"]["preStop"]["sleep"]["seconds"] + drain + 10)

    def test_the_image_uses_the_rust_version_of_the_workspace(self):
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
        self.assertIn(f"FROM rust:{version}-", (DEPLOY / "Containerfile").read_text())

    def test_the_last_stage_of_the_image_gets_root_certificates(self) -> None:
        last_stage = (DEPLOY / "Containerfile").read_text().split("\nFROM ")[-1]
        self.assertIn("COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/\n", last_stage)


class RollingRestart(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster, cls.stop = TestCluster(), threading.Event()

    def select_endpoint(self):
        """Selects the pod for a new connection, as a service does."""
        ready = [pod for pod in list(self.cluster.pods) if pod.role == "worker" and pod.is_ready]
        return random.choice([pod for pod in ready if time.monotonic() < pod.deleted_at + ENDPOINT_DELAY_SECONDS])

    def send_http_calls(self, pod, millis, keep_alive):
        """Sends calls without retries, and returns their results. An open connection stays with its pod."""
        results = []
        while not self.stop.is_set():
            with contextlib.closing(pod.connect(HTTP_SERVICE["spec"]["ports"][0]["targetPort"])) as connection:
                try:
                    while not self.stop.wait(0.02):
                        connection.request("POST", "/api/Compute/run_job", f"[{millis}]", {"Content-Type": "application/json"})
                        response = connection.getresponse()
                        body = response.read()
                        results.append("ok" if response.status == 200 else f"{pod.name}: {response.status} {body}")
                        if response.will_close or not keep_alive:
                            break
                except (OSError, http.client.HTTPException) as error:
                    results.append(f"{pod.name}: {error!r}")
            pod = self.select_endpoint()
        return results

    def test_fails_no_call(self):
        cluster, spec = self.cluster, DEPLOYMENT["spec"]
        self.assertEqual(spec["strategy"]["rollingUpdate"], {"maxSurge": 1, "maxUnavailable": 0})
        old, new, deletions = cluster.start_workers(6), [], []
        client = cluster.start_pod("client")
        wait_for("the first call", client.output)
        threads = self.enterContext(ThreadPoolExecutor(32))
        self.addCleanup(self.stop.set)
        kinds = [(100, True), (3000, True), (300, False)]
        http_clients = [threads.submit(self.send_http_calls, pod, *kind) for pod in old for kind in kinds]

        for pod in old:
            new.append(cluster.start_pod())
            wait_for("the new pod", lambda: new[-1].is_ready)
            time.sleep(spec["minReadySeconds"])
            # Kubernetes starts the next pod while this one terminates.
            deletions.append(threads.submit(cluster.delete_pod, pod))
        for deletion in deletions:
            deletion.result()
        cluster.wait_until_converged()
        self.assertIn("\ncluster_node_failures_total 0\n", client.get("/metrics"))
        self.stop.set()
        cluster.delete_pod(client)

        http_results = [result for future in http_clients for result in future.result()]
        failed = [result for result in client.output() + http_results if not result.startswith("ok")]
        print(f"pods={len(old)} rpc_jobs={len(client.output())} http_calls={len(http_results)} failed={len(failed)}")
        self.assertFalse(failed[:10])
        self.assertGreater(min(len(client.output()), len(http_results)), 500)
        self.assertEqual({pod.output()[-1] for pod in old}, {"stopped: calls_aborted=0"})
        self.assertEqual({is_live for pod in old + new for is_live in pod.liveness}, {True})
        for pod in new:
            self.assertIn("Compute/create_job", pod.get("/metrics"), f"the RpcNet client did not call {pod.name}")
