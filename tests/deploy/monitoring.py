"""A real Prometheus scrapes a secure cluster with the files in deploy/monitoring.

Every dashboard query must return data, and alerts must fire for a broken pipeline, a full disk, a dead node, a lost
quorum and a total outage. Only addresses, intervals and the rules' waiting times are changed. The full disk is a tmpfs in a mount namespace, which
needs root or unprivileged user namespaces.
"""

import atexit
import http.server
import json
import os
import pathlib
import re
import socket
import subprocess
import threading
import time
import urllib.parse

from common import DEPLOY, Node, eventually, get, purlin, scratch, until_healthy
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
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.address = f"127.0.0.1:{free.getsockname()[1]}"
        with open(work / "prometheus.log", "wb") as log:
            self.process = subprocess.Popen(["prometheus", f"--config.file={work}/prometheus.yaml", f"--storage.tsdb.path={work}/tsdb",
                                             f"--web.listen-address={self.address}", "--log.level=warn"], stderr=log)
        atexit.register(self.process.kill)
        eventually("Prometheus starts", lambda: get(self.address, "/-/ready")[0] == 200)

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
        eventually(f"{alert} fires", lambda: (alert, instance) in self.firing())
        print(f"monitoring: {alert} fires")

    def expect_silence(self):
        eventually("no alert fires", lambda: len(self.query("up == 1")) == 4 and not self.firing())


def start_cluster(work):
    """Three nodes; the third has a small disk."""
    environment = {"PURLIN_CLUSTER_SECRET": "a secret for this test only", "PURLIN_ADMIN_PASSWORD": "a password for admin"}
    (work / "disk").mkdir()
    small = ["unshare", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"]), "sh", "-ec",
             f'mount -t tmpfs -o size={DISK_MIB}m tmpfs "$0"; exec "$@"', work / "disk"]
    nodes = []
    for number, folder in enumerate([work / "1", work / "2", work / "disk/3"], start=1):
        how = ["join", "--seed", nodes[0].ready["rpc"]] if nodes else ["init", f"--set=purlin.remote.url=file://{work}/bucket"]
        ports = [f"--{port}=127.0.0.1:0" for port in ("kafka", "rpc", "admin")]
        nodes.append(Node(f"node {number}", ["node", *how, "--data-dir", folder, *ports], work / f"{number}.log", environment,
                          small if number == 3 else ()))
    return nodes


class Receiver(http.server.BaseHTTPRequestHandler):
    """Of a webhook."""

    status = 400

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(self.status)
        self.end_headers()

    def log_message(self, *_):
        pass


def start_webhook(work, *connection):
    server = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    (work / "hook.toml").write_text(
        f"name = 'hook'\n[source]\ntype = 'topic'\ntopic = 'events'\n[sink]\ntype = 'http'\nconcurrency = 4\n"
        f"url = 'http://127.0.0.1:{server.server_port}'\nsecret = 'whsec_{'A' * 32}'\n"
        "[dead_letter]\ntopic = 'refused'\nmax_consecutive = 10\n"
    )
    return Node("a webhook", ["connect", "run", work / "hook.toml", "--metrics", "127.0.0.1:0", *connection], work / "hook.log")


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


def main(work):
    nodes = start_cluster(work)
    bootstrap, login = nodes[0].ready["kafka"], ["--command-config", str(work / "1/admin.properties")]
    targets = [node.ready["admin"] for node in nodes]

    def run(line, **options):
        return purlin(*line.split(), "-b", bootstrap, *login, **options)

    until_healthy(bootstrap, *login)
    (work / "purlin-password").write_text("scrape-password")
    run(f"user create prometheus --password-file {work}/purlin-password")
    run("acl add --user prometheus --operation describe --cluster")
    (work / "purlin-ca.pem").write_text(run("node ca show --pem"))
    run("topic create orders -p 1 -r 3 -c remote.storage.enable=true")
    run("quota set --user admin producer_byte_rate=10000")
    ports = [f"--{port}=127.0.0.1:0" for port in ("kafka", "rpc", "admin")]
    source = Node("a mirror's source", ["node", "init", "--data-dir", work / "source", *ports], work / "source.log")
    purlin("topic", "create", "mirrored", "-b", source.ready["kafka"])
    run(f"mirror create standby --from {source.ready['kafka']}")
    run("topic create events -p 1 -r 3")
    webhook = start_webhook(work, "-b", bootstrap, *login)
    prometheus = Prometheus(work, targets, webhook.ready["metrics"])
    use(run, bootstrap)
    prometheus.expect_silence()
    # A quantile needs an increase between two scrapes.
    eventually("a scraped request", lambda: prometheus.query('purlin_request_duration_seconds_count{api="Produce"}'))
    run("produce orders", given="later\n")
    print("monitoring: all targets are up, and no alert fires")

    run("produce events", given="refused\n" * 12)
    prometheus.expect("PurlinPipelineBadRecords", webhook.ready["metrics"])
    prometheus.expect("PurlinPipelinePaused", webhook.ready["metrics"])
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
        eventually(f"data for {query}", lambda: prometheus.query(query))
    print(f"monitoring: all {len(queries)} dashboard queries return data")
    filler.unlink()
    run("topic create late -p 1 -r 3 -c retention.ms=1h")
    run(f"produce late --timestamp {int(time.time() - 50 * 60) * 1000}", given="unread\n")
    run("group seek billing -t late --to earliest")
    eventually("the group's alert", lambda: any(name == "PurlinGroupNearRetention" for name, _ in prometheus.firing()))
    check_names(prometheus)
    run("topic delete late")
    prometheus.expect_silence()

    webhook.process.kill()
    nodes[2].process.kill()
    prometheus.expect("PurlinPipelineDown", webhook.ready["metrics"])
    prometheus.expect("PurlinNodeDown", targets[2])
    prometheus.expect("PurlinBrokerMissing")
    eventually("the quorum holds", lambda: ("PurlinQuorumLost", None) not in prometheus.firing())
    nodes[1].process.kill()
    prometheus.expect("PurlinQuorumLost")
    assert ("PurlinClusterDown", None) not in prometheus.firing()
    nodes[0].process.kill()
    prometheus.expect("PurlinClusterDown")
    for process in (prometheus.process, source.process, webhook.process, *(node.process for node in nodes)):
        process.kill()
        process.wait()


with scratch() as directory:
    main(directory)
