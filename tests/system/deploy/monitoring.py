"""A real Prometheus scrapes a secure cluster with the files in deploy/monitoring.

Every dashboard query must return data, and alerts must fire for a broken pipeline, a full disk, a dead node, a lost
quorum and a total outage. Only addresses, intervals and the rules' waiting times are changed. The full disk is a tmpfs in a mount namespace, which
needs root or unprivileged user namespaces.
"""

import http.server
import json
import os
import pathlib
import re
import threading
import time
import urllib.parse

from common import DEPLOY, get, purlin, scratch
from purlin_cluster import Cluster, Process, eventually, free_port
from ruamel.yaml import YAML

FILES = DEPLOY / "monitoring"
DISK_MIB = 400
VARIABLES = {"$job": "purlin", "$instance": ".*", "$__rate_interval": "5m"}


class Prometheus:
    def __init__(self, work, targets, pipeline):
        yaml = YAML(typ="safe")
        config, rules = yaml.load(FILES / "prometheus.yaml"), yaml.load(FILES / "alerts.yaml")
        config["global"] = {"scrape_interval": "2s", "evaluation_interval": "1s"}
        config["scrape_configs"][0]["static_configs"] = [{"targets": targets}]
        config["scrape_configs"][1]["static_configs"] = [{"targets": [pipeline]}]
        self.rules = rules["groups"][0]["rules"]
        for rule in self.rules:
            # Alerts that wait for many minutes keep their time, and stay pending.
            if rule.get("for") in ("30s", "1m", "2m"):
                rule["for"] = "1s"
        yaml.dump(config, work / "prometheus.yaml")
        yaml.dump(rules, work / "alerts.yaml")
        self.address = f"127.0.0.1:{free_port()}"
        self.process = Process(["prometheus", f"--config.file={work}/prometheus.yaml", f"--storage.tsdb.path={work}/tsdb",
                                f"--web.listen-address={self.address}", "--log.level=warn"], work / "prometheus.log")
        eventually(lambda: get(self.address, "/-/ready")[0] == 200, "Prometheus starts")

    def api(self, path):
        status, body = get(self.address, f"/api/v1/{path}")
        assert status == 200, f"{path}: {body}"
        return json.loads(body)["data"]

    def query(self, expression):
        for name, value in VARIABLES.items():
            expression = expression.replace(name, value)
        rows = self.api("query?" + urllib.parse.urlencode({"query": expression}))["result"]
        return [row for row in rows if row["value"][1] != "NaN"]

    def firing(self):
        return {(one["labels"]["alertname"], one["labels"].get("instance")) for one in self.api("alerts")["alerts"] if one["state"] == "firing"}

    def expect(self, alert, instance=None):
        eventually(lambda: (alert, instance) in self.firing(), f"{alert} fires")
        print(f"monitoring: {alert} fires")

    def expect_silence(self):
        eventually(lambda: len(self.query("up == 1")) == 4 and not self.firing(), "no alert fires")


def three_nodes(work):
    """The third has a small disk."""
    cluster = Cluster(work, 3, secure=True, http=False, registry=False, defaults={})
    cluster.node(1).flags.append(f"--set=purlin.remote.url=file://{work}/bucket")
    (work / "disk").mkdir()
    cluster.node(3).data = work / "disk/3"
    cluster.node(3).wrapper = ["unshare", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"]), "sh", "-ec",
                               f'mount -t tmpfs -o size={DISK_MIB}m tmpfs "$0"; exec "$@"', work / "disk"]
    return cluster


class Receiver(http.server.BaseHTTPRequestHandler):
    """Of a webhook."""

    status = 400

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(self.status)
        self.end_headers()

    def log_message(self, *_):
        pass


def start_webhook(cluster):
    server = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    (cluster.folder / "hook.toml").write_text(
        f"name = 'hook'\n[source]\ntype = 'topic'\ntopic = 'events'\n[sink]\ntype = 'http'\nconcurrency = 4\n"
        f"url = 'http://127.0.0.1:{server.server_port}'\nsecret = 'whsec_{'A' * 32}'\n"
        "[dead_letter]\ntopic = 'refused'\nmax_consecutive = 10\n"
    )
    return cluster.spawn("connect", "run", "hook.toml", "--metrics", "127.0.0.1:0")


def use(run, bootstrap):
    """Causes a little of everything that the dashboard and the alerts use."""
    run("produce orders", given="x" * 150_000 + "\n")
    run("produce orders --transactional-id import", given="committed\n")
    run("consume orders --group billing --exit-at-end")
    run("group alter workers -c share.auto.offset.reset=earliest")
    run("consume orders --share workers -n 1")
    run("topic create orders", fails=True)
    run("topic list -X sasl.password=wrong", fails=True)
    run("topic create denied -X sasl.username=prometheus -X sasl.password=scrape-password", fails=True)
    purlin("topic", "list", "-b", bootstrap, "--connect-timeout", "0.2", fails=True)


def check_names(prometheus):
    """An alert on a misspelled metric or finding would never fire."""
    names = set(prometheus.api("label/__name__/values"))
    monitoring = (DEPLOY.parent / "docs/operating/MONITORING.md").read_text()
    health = (DEPLOY.parent / "docs/reference/FINDINGS.md").read_text()
    metrics = (DEPLOY.parent / "docs/reference/METRICS.md").read_text()
    for rule in prometheus.rules:
        assert set(re.findall(r"\b(?:purlin|process)_\w+", rule["expr"])) <= names, rule
        for codes in re.findall(r'code[=!~]+"([^"]+)"', rule["expr"]):
            assert all(re.search(f"`{code}`", health) for code in codes.split("|")), rule
        assert rule["annotations"]["runbook"] == f"docs/operating/MONITORING.md#{rule['alert'].lower()}", rule
        assert f"### {rule['alert']}\n" in monitoring, f"no runbook entry for {rule['alert']}"
    assert all(rule["health"] == "ok" for rule in prometheus.api("rules")["groups"][0]["rules"])
    for name in names:
        name = re.sub("_(bucket|sum|count)$", "", name)
        assert not name.startswith(("purlin_", "process_")) or f"`{name}`" in metrics, f"{name} is not in docs/reference/METRICS.md"


def main(work, cluster, source):
    nodes = cluster.nodes
    targets = [node.admin for node in nodes]

    def run(line, given="", fails=False):
        return cluster.run(*line.split(), input=given, status=None if fails else 0).stdout

    (work / "purlin-password").write_text("scrape-password")
    run(f"user create prometheus --password-file {work}/purlin-password")
    run("acl add --user prometheus --operation describe --cluster")
    (work / "purlin-ca.pem").write_text(run("node ca show --pem"))
    run("topic create orders -p 1 -r 3 -c remote.storage.enable=true")
    run("quota set --user admin producer_byte_rate=10000")
    source.create_topic("mirrored")
    run(f"mirror create standby --from {source.bootstrap}")
    run("topic create events -p 1 -r 3")
    webhook = start_webhook(cluster)
    pipeline = webhook.wait_until_ready()["metrics"]
    prometheus = Prometheus(work, targets, pipeline)
    use(run, nodes[0].kafka)
    prometheus.expect_silence()
    # A quantile needs an increase between two scrapes.
    eventually(lambda: prometheus.query('purlin_request_duration_seconds_count{api="Produce"}'), "a scraped request")
    run("produce orders", given="later\n")
    print("monitoring: all targets are up, and no alert fires")

    run("produce events", given="refused\n" * 12)
    prometheus.expect("PurlinPipelineBadRecords", pipeline)
    prometheus.expect("PurlinPipelinePaused", pipeline)
    Receiver.status = 200

    filler = pathlib.Path(f"/proc/{nodes[2].process.pid}/root{work}/disk/filler")
    with open(filler, "wb") as file:
        space = os.fstatvfs(file.fileno())
        assert space.f_blocks * space.f_frsize == DISK_MIB << 20, "this is not the small disk"
        os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - (32 << 20))
    prometheus.expect("PurlinDiskFull", targets[2])
    dashboard = json.loads((FILES / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    queries += [re.fullmatch(r"label_values\((.*), \w+\)", one["query"])[1] for one in dashboard["templating"]["list"] if one["type"] == "query"]
    for query in queries:
        eventually(lambda: prometheus.query(query), f"data for {query}")
    print(f"monitoring: all {len(queries)} dashboard queries return data")
    filler.unlink()
    run("topic create late -p 1 -r 3 -c retention.ms=1h")
    run(f"produce late --timestamp {int(time.time() - 50 * 60) * 1000}", given="unread\n")
    run("group seek billing -t late --to earliest")
    eventually(lambda: any(name == "PurlinGroupNearRetention" for name, _ in prometheus.firing()), "the group's alert")
    check_names(prometheus)
    run("topic delete late")
    prometheus.expect_silence()

    webhook.kill()
    nodes[2].kill()
    prometheus.expect("PurlinPipelineDown", pipeline)
    prometheus.expect("PurlinNodeDown", targets[2])
    prometheus.expect("PurlinBrokerMissing")
    eventually(lambda: ("PurlinQuorumLost", None) not in prometheus.firing(), "the quorum holds")
    nodes[1].kill()
    prometheus.expect("PurlinQuorumLost")
    assert ("PurlinClusterDown", None) not in prometheus.firing()
    nodes[0].kill()
    prometheus.expect("PurlinClusterDown")
    prometheus.process.end()


with scratch() as directory, three_nodes(directory) as monitored:
    with Cluster(directory / "source", http=False, registry=False) as mirrored:
        main(directory, monitored, mirrored)
