"""Prometheus scrapes three workers and a load generator, with the configuration, alerts and dashboard of deploy/."""

import bisect
import json
import re
import shutil
import statistics
import unittest
import urllib.parse
import urllib.request

import yaml

from pods import DEPLOY, IPV6, RUN, SECRETS, TestCluster, run, start, wait_for

RULES = yaml.safe_load((DEPLOY / "alerts.yml").read_text())["groups"][0]["rules"]

UNKNOWN_METHOD = 'rpc_method="_OTHER", rpc_status_code="UNIMPLEMENTED"'

# For each alert: a metric, its labels, and its values per minute in a healthy and in a faulty cluster.
ALERT_CASES = {
    "RpcNetNoNodeReady": ("rpc_ready", "", "1x20", "0x20"),
    "RpcNetNodeDown": ("up", "", "1x18 0 0", "0x20"),
    "RpcNetNodeFailed": ("cluster_node_failures_total", "", "1x20", "1x18 2 2"),
    "RpcNetMembersMissing": ("cluster_members", 'state="alive"', "2x20", "1x20"),
    "RpcNetQuorumLost": ("cluster_quorum_held", "", "1x19 0", "0x20"),
    "RpcNetGossipRejected": ("gossip_decode_errors_total", "", "0x18 1 1", "0+1x20"),
    "RpcNetServerErrors": ("rpc_server_call_duration_seconds_count", 'rpc_status_code="INTERNAL"', "0+4x20", "0+6x20"),
    "RpcNetClientErrors": ("rpc_client_call_duration_seconds_count", 'rpc_status_code="UNAVAILABLE"', "0+4x20", "0+6x20"),
    "RpcNetUnknownMethods": ("rpc_server_call_duration_seconds_count", UNKNOWN_METHOD, "0+5x20", "0+7x20"),
    "RpcNetHttpRejections": ("rpc_http_rejected_requests_total", 'status="401"', "0+5x20", "0+7x20"),
    "RpcNetSlowCalls": ("rpc_server_call_duration_seconds_bucket", 'le="5"', "0+100x20", "0+98x20"),
    "RpcNetStreamsStuck": ("rpc_server_stream_ends_total", 'end="deadline"', "0+4x20", "0x12 50+50x7"),
    "RpcNetSaturated": ("rpc_server_saturated_seconds_total", "", "0+25x20", "0+35x20"),
    "RpcNetOverloaded": ("calls_shed_total", "", "0x18 9 9", "0+1x20"),
    "RpcNetCircuitOpen": ("circuit_state", "", "0x18 2 1", "2x18 1 2"),
    "RpcNetOpenRequestsOld": ("rpc_open_requests_oldest_age_seconds", "", "0+40x20", "0+60x20"),
    "RpcNetRequestsNeedOperator": ("rpc_open_requests_needing_operator", "", "0x18 1 1", "1x20"),
    "RpcNetStoreAlmostFull": ("rpc_store_fill_ratio", 'store="redis",limit="bytes_max"', "0.92x20", "1x20"),
    "RpcNetStoreUnhealthy": ("rpc_store_healthy", 'store="redis"', "1x19 0", "0x20"),
    "RpcNetCertificateExpiring": ("rpc_certificate_expiry_timestamp_seconds", "", "700000x20", "600000x20"),
}
OTHER_SERIES = [
    ("rpc_certificate_expiry_timestamp_seconds", 'identity="fresh for a day"', "86400x20"),
    ("rpc_certificate_renewal_timestamp_seconds", 'identity="fresh for a day"', "69120x20"),
    ("cluster_members", 'state="alive", instance="other"', "2x20"),
    ("rpc_server_call_duration_seconds_count", 'rpc_status_code="OK"', "0+100x20"),
    ("rpc_client_call_duration_seconds_count", 'rpc_status_code="APP_ERROR"', "0+100x20"),
    ("rpc_server_stream_ends_total", 'end="complete"', "0+100x20"),
    ("rpc_server_call_duration_seconds_bucket", 'le="10"', "0+100x20"),
    ("rpc_server_call_duration_seconds_bucket", 'le="+Inf"', "0+100x20"),
]

# Requests to the HTTP port: a metric, its labels, its increase per minute, and the alerts that must fire.
HTTP_CASES = [
    *(
        (f"rpc_{side}_call_duration_seconds_count", labels, per_minute, alerts)
        for side, errors in [("server", "RpcNetServerErrors"), ("client", "RpcNetClientErrors")]
        for labels, per_minute, alerts in [
            (UNKNOWN_METHOD, 1, []),
            (UNKNOWN_METHOD, 600, ["RpcNetUnknownMethods"]),
            ('rpc_method="Shop/pay", rpc_status_code="DEADLINE_EXCEEDED"', 1, [errors]),
            ('rpc_method="Shop/pay", rpc_status_code="UNIMPLEMENTED"', 1, [errors]),
            ('rpc_method="_OTHER", rpc_status_code="DEADLINE_EXCEEDED"', 1, [errors]),
        ]
    ),
    ("rpc_http_rejected_requests_total", 'status="404"', 1, []),
    ("rpc_http_rejected_requests_total", 'status="413"', 60, ["RpcNetHttpRejections"]),
    ("rpc_http_rejected_requests_total", 'status="429"', 60, ["RpcNetOverloaded"]),
]


def api(path, **parameters):
    with urllib.request.urlopen(f"http://127.0.0.1:9090/api/v1/{path}?{urllib.parse.urlencode(parameters)}") as response:
        return json.load(response)["data"]


def query(expression):
    return [float(sample["value"][1]) for sample in api("query", query=expression)["result"]]


def alert_test(alert):
    """Returns a test for promtool, in which only the metric of this alert is faulty, and only this alert must fire."""
    series = [(metric, labels, faulty if name == alert else healthy) for name, (metric, labels, healthy, faulty) in ALERT_CASES.items()]
    return rules_test(series + OTHER_SERIES, [alert])


def rules_test(series, alerts):
    """Returns a test for promtool, in which exactly these alerts must fire after 20 minutes."""
    series = [{"series": f'{metric}{{job="rpcnet", {labels}}}', "values": values} for metric, labels, values in series]
    expected = [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts]
    check = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "20m", "exp_samples": expected}
    return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}


def http_test(metric, labels, per_minute, alerts):
    """Returns a test for promtool, in which a ready process gets only these requests."""
    return rules_test([("rpc_ready", "", "1x20"), (metric, labels, f"0+{per_minute}x20")], alerts)


class Prometheus(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        # test_kubernetes.py covers IPv4.
        cls.cluster = TestCluster(has_stores=True, network=IPV6)
        cls.cluster.start_workers(3)
        cls.client = cls.cluster.start_pod("client")
        run("install", "-Dt", RUN / "secrets/prometheus", SECRETS / "ca.crt", SECRETS / "monitoring.token")
        shutil.copy(DEPLOY / "alerts.yml", RUN)
        (RUN / "prometheus.yml").write_text((DEPLOY / "prometheus.yml").read_text().replace("15s", "3s"))
        cls.prometheus = start("prometheus", "prometheus", "--config.file=/run/prometheus.yml", "--storage.tsdb.path=/run/data")
        wait_for("four targets", lambda: query("sum(up)") == [4])

    def test_quantiles_are_in_the_same_buckets_as_those_of_the_load_generator(self):
        calls = '{rpc_method="Compute/run_job", rpc_status_code="OK"}'
        wait_for("calls at each worker", lambda: len(query(f"rpc_server_call_duration_seconds_count{calls}")) == 3)
        for side in ["server", "client"]:
            histogram = f"rpc_{side}_call_duration_seconds"
            wait_for("500 calls", lambda: query(f"sum({histogram}_count{calls}) >= 500"))
            bounds = sorted(map(float, api("label/le/values")))
            percentiles = statistics.quantiles([float(line.removeprefix("ok: seconds=")) for line in self.client.output()], n=100)
            for percent in [50, 99]:
                expression = f"histogram_quantile({percent / 100}, sum by (le) ({histogram}_bucket{calls}))"
                [scraped], measured = wait_for(expression, lambda: query(expression)), percentiles[percent - 1]
                print(f"{side} p{percent}: prometheus={scraped:.3f} load_generator={measured:.3f}")
                self.assertEqual(bisect.bisect_left(bounds, scraped), bisect.bisect_left(bounds, measured))

    def test_promtool_accepts_configuration_rules_and_metrics(self):
        run("promtool", "check", "config", "--lint-fatal", DEPLOY / "prometheus.yml")
        for pod in self.cluster.pods:
            run("promtool", "check", "metrics", input=pod.get("/metrics"))

    def test_each_alert_fires_only_for_its_fault(self):
        tests = {"rule_files": ["alerts.yml"], "tests": [alert_test(rule["alert"]) for rule in RULES]}
        (RUN / "alert_tests.yml").write_text(yaml.safe_dump(tests))
        run("promtool", "test", "rules", RUN / "alert_tests.yml")

    def test_a_full_store_fires_its_alert_only_until_its_records_have_expired(self):
        store = [("rpc_ready", "", "1x20"), ("rpc_store_fill_ratio", 'limit="bytes_max"', "1x20"), ("rpc_store_window_seconds", "", "300x20")]
        cases = [("81x20", ["RpcNetStoreAlmostFull"]), ("81+60x20", [])]
        tests = [rules_test([*store, ("rpc_store_oldest_response_age_seconds", "", ages)], alerts) for ages, alerts in cases]
        (RUN / "store_alert_tests.yml").write_text(yaml.safe_dump({"rule_files": ["alerts.yml"], "tests": tests}))
        run("promtool", "test", "rules", RUN / "store_alert_tests.yml")

    def test_timeouts_and_rejections_fire_alerts_but_single_unknown_methods_do_not(self):
        tests = {"rule_files": ["alerts.yml"], "tests": [http_test(*case) for case in HTTP_CASES]}
        (RUN / "http_alert_tests.yml").write_text(yaml.safe_dump(tests))
        run("promtool", "test", "rules", RUN / "http_alert_tests.yml")

    def test_alerts_use_existing_metrics_and_are_inactive_in_a_healthy_cluster(self):
        for rule in RULES:
            for metric in re.findall(r"([\w:]+)[{\[]", rule["expr"]):
                # `compute` has no durable method. `durable/visibility.rs` of `rpcnet-app` finds these at a worker that has one.
                # It has no streams either, unlike the shop of test_alerts.py.
                if not metric.startswith("rpc_open_requests") and "stream" not in metric:
                    wait_for(metric, lambda: query(metric))
            wait_for(f"an inactive {rule['alert']}", lambda: not query(rule["expr"]))

    def test_each_query_of_the_dashboard_returns_data(self):
        variables = {"$job": "rpcnet-compute", "$instance": ".*", "$__rate_interval": "1m"}
        for panel in json.loads((DEPLOY / "grafana.json").read_text())["panels"]:
            for target in panel["targets"]:
                expression = re.sub(r"\$\w+", lambda name: variables[name[0]], target["expr"])
                series = wait_for(expression, lambda: api("query", query=expression)["result"])
                for label in re.findall(r"{{(\w+)}}", target["legendFormat"]):
                    self.assertIn(label, series[0]["metric"], expression)
