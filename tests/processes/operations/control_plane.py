"""Applies deploy/ to the control plane of Kubernetes, and lets Compose read its file. There is no kubelet, so no container starts."""

import json
import os
import re
import secrets
import subprocess
import unittest

from pods import DEPLOY, ROOT, RUN, SECRETS, run, shell, start, wait_for

PAGE = (ROOT / "book/src/operations/deploy.md").read_text()


class ControlPlane(unittest.TestCase):
    def start_server(self, *command: str) -> None:
        server = start(command[0], *command)
        self.addCleanup(server.wait)
        self.addCleanup(server.kill)

    def start_control_plane(self) -> None:
        assert os.environ.get("RPCNET_ISOLATED"), "this test changes mounts; start it with tests/processes/operations/run"
        shell("mount -t tmpfs tmpfs /run")
        run(DEPLOY / "create-secrets", SECRETS)
        token, key = secrets.token_hex(), SECRETS / "worker/tls.key"
        (RUN / "tokens").write_text(f"{token},admin,admin,system:masters\n")

        os.environ.update(KUBECONFIG="/run/kubeconfig", KUBECACHEDIR="/run/cache")
        shell(f"""kubectl config set-cluster test --server https://localhost:6443 --certificate-authority {SECRETS}/ca.crt
            kubectl config set-credentials admin --token {token}
            kubectl config set-context test --cluster test --user admin --namespace shop
            kubectl config use-context test""")

        self.start_server("etcd", "--data-dir=/run/etcd")
        self.start_server(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--token-auth-file=/run/tokens",
            f"--tls-cert-file={SECRETS}/worker/tls.crt",
            f"--tls-private-key-file={key}",
            "--service-account-issuer=https://localhost",
            f"--service-account-key-file={SECRETS}/worker/tls.crt",
            f"--service-account-signing-key-file={key}",
        )
        wait_for("the API", lambda: subprocess.run(["kubectl", "get", "--raw=/readyz"], capture_output=True).returncode == 0)
        self.start_server("kube-controller-manager", "--kubeconfig=/run/kubeconfig", "--secure-port=0", "--leader-elect=false")

    def test_the_commands_of_the_book_create_six_restricted_pods(self) -> None:
        self.start_control_plane()
        shell("kubectl create namespace shop; kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted")

        commands = PAGE[PAGE.index("kubectl create secret") : PAGE.index("kubectl rollout status")]
        run("sh", "-ec", commands.replace("secrets/", f"{SECRETS}/"), cwd=ROOT)
        wait_for("six pods", lambda: len(shell("kubectl get pods --output name").split()) == 6)
        self.assertEqual(shell("kubectl get configmap compute-cluster --output 'jsonpath={.data.name}'"), "shop")

        run("kubectl", "apply", "--warnings-as-errors", "--filename", DEPLOY / "kubernetes.yaml")
        self.assertEqual(shell("kubectl get deployment compute --output 'jsonpath={.spec.replicas}'"), "6")

        [volumes] = re.findall(r"^volumes:\n[^`]*", PAGE, re.MULTILINE)
        patch = "spec:\n template:\n  spec:\n" + re.sub("(?m)^", "   ", volumes)
        run("kubectl", "patch", "deployment/compute", "--warnings-as-errors", "--type=merge", "--patch", patch)

    def test_compose_names_the_cluster_after_its_project(self) -> None:
        command = ["docker-compose", "--file", DEPLOY / "compose.yaml", "--project-name=staging", "config", "--format=json"]
        services = json.loads(run("env", "SECRETS_OWNER=1000", "RPCNET_STORE=memory?window=5min", *command))["services"]
        self.assertEqual(services["compute"]["environment"]["RPCNET_CLUSTER"], "staging")

        entrypoint = [part.replace("$$", "$").replace("/compute", "printenv") for part in services["compute"]["entrypoint"]]
        self.assertEqual(run("env", "HOSTNAME=3f9a", *entrypoint, "RPCNET_NODE_ID").strip(), "3f9a")
