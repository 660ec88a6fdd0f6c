"""promtool runs the alerts of deploy/ on the metrics of the example `shop`, with errors, long polls and streams, in virtual time."""

import collections
import os
import pathlib
import tempfile
import unittest

import yaml

from pods import DEPLOY, PROGRAM, run

RULES = DEPLOY / "alerts.yml"


def scrape_shop(minutes_before, change, minutes_after):
    """Returns the series of all processes for promtool. `rpcnet-app/tests/app/shop` describes the changes."""
    programs = (path for path in PROGRAM.parent.glob("deps/app-*") if not path.suffix)
    variables = {"SHOP_RUN": f"{minutes_before} {change} {minutes_after}", "SHOP_SCRAPE": "1", "RUST_LOG": "off"}
    output = run(max(programs, key=os.path.getmtime), "shop::as_child_process", "--exact", "--ignored", "--nocapture", env=variables)

    series = collections.defaultdict(dict)
    for line in output.splitlines():
        if line.startswith("sample "):
            _, scrape, instance, sample = line.split(" ", 3)
            name, value = sample.rsplit(" ", 1)
            metric, _, labels = name.removesuffix("}").partition("{")
            target = f'job="rpcnet-shop",instance="{instance}"'
            series[f"{metric}{{{target},{labels}}}"][int(scrape)] = value
            series[f"up{{{target}}}"][int(scrape)] = "1"

    return [{"series": name, "values": format_values(values)} for name, values in series.items()]


def format_values(values):
    """Marks a series as stale in the first scrape that lacks it, as Prometheus does."""
    return " ".join(values.get(scrape, "stale" if scrape - 1 in values else "_") for scrape in range(max(values) + 2))


class Alerts(unittest.TestCase):
    def assert_fired(self, alerts, minutes_before, change, minutes_after):
        """Checks that exactly the alerts with these labels have fired at any time of a run."""
        end = f"{60 * (minutes_before + minutes_after) - 15}s"
        expected = [{"labels": f"{{{labels}}}", "value": 1} for labels in alerts]
        fired = f'max by (alertname, rpc_method) (max_over_time(ALERTS{{alertstate="firing"}}[{end}]))'
        test = {
            "interval": "15s",
            "input_series": scrape_shop(minutes_before, change, minutes_after),
            "promql_expr_test": [{"expr": fired, "eval_time": end, "exp_samples": expected}],
        }

        with tempfile.TemporaryDirectory() as folder:
            path = pathlib.Path(folder) / "test.yml"
            path.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "evaluation_interval": "15s", "tests": [test]}))
            run("promtool", "test", "rules", path)

    def test_no_alert_fires_in_a_healthy_shop_with_a_deployment_of_all_workers(self):
        self.assert_fired([], 17, "deploy:currency,shipping,payment,checkout,cache", 13)

    def test_a_method_that_becomes_slow_fires_an_alert_beside_the_long_polls(self):
        # The slow calls also fill the slots of their method.
        alerts = ['alertname="RpcNetSlowCalls", rpc_method="Suggestions/products"', 'alertname="RpcNetOverloaded"']
        self.assert_fired(alerts, 14, "SlowHandler", 12)

    def test_a_stuck_download_fires_an_alert_beside_the_subscriptions(self):
        self.assert_fired(['alertname="RpcNetStreamsStuck", rpc_method="Tracking/labels"'], 9, "StuckStream", 8)
