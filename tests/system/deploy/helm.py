"""Lints the Helm chart, and runs its rendered pods as local processes.

Commands, variables, volumes and probes come from `helm template`. Only places are changed: a pod's DNS name (and
0.0.0.0 in it) becomes a loopback address of its own, a mount path a temporary directory, and the Kubernetes API a
local mock that serves node labels.
"""

import base64
import http.server
import json
import os
import re
import shutil
import ssl
import subprocess
import threading
import uuid

from common import DEPLOY, get, purlin, scratch, until_healthy
from purlin_cluster import BINARY, Process, eventually
from ruamel.yaml import YAML

CHART = DEPLOY / "helm/purlin"
TOKEN = "service-account-token"
ZONE = "topology.kubernetes.io/zone"
#: The kubelet does not verify the certificates of probes.
UNVERIFIED = ssl._create_unverified_context()


def helm(*words, values, chart=CHART):
    return subprocess.run(["helm", *words, chart, "--values", "-"], input=json.dumps(values), capture_output=True, text=True)


def by_name(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in YAML(typ="safe").load_all(done.stdout) if one}


def render(values):
    """The manifests, by kind and name."""
    done = helm("lint", "--strict", values=values)
    assert done.returncode == 0, done.stdout + done.stderr
    return by_name(helm("template", "purlin", values=values))


def render_upgrade(values, existing):
    """`helm template` finds no objects, so a copy of the chart has the `existing` ones, by kind, in place of its lookups."""
    def found(call):
        return f"(fromJson `{json.dumps(existing.get(call[1], {}))}`)"

    with scratch() as work:
        for file in (shutil.copytree(CHART, work / "purlin") / "templates").iterdir():
            file.write_text(re.sub(r'lookup "apps/v1" "(\w+)" \.Release\.Namespace \([^()]*\)', found, file.read_text()))
        return by_name(helm("template", "purlin", "--is-upgrade", values=values, chart=work / "purlin"))


def address(ordinal):
    return f"127.0.9.{30 + int(ordinal)}"


def zone(ordinal):
    return "abc"[int(ordinal) % 3]


class Api(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        node = re.fullmatch(r"/api/v1/nodes/worker-(\d+)", self.path)
        self.send_response(200 if node and self.headers["Authorization"] == f"Bearer {TOKEN}" else 403)
        labels = {"kubernetes.io/os": "linux", ZONE: zone(node[1])}
        body = json.dumps({"metadata": {"labels": labels, "managedFields": [{f"f:{ZONE}": {}}]}}, indent=2).encode()
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Store(http.server.BaseHTTPRequestHandler):
    """An object store that notes each read, and denies it."""

    reads = []

    def do_GET(self):
        self.reads.append((self.path, self.headers["Authorization"]))
        self.send_error(403)

    def log_message(self, *_):
        pass


def start_api(work):
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api", "-addext",
                    "subjectAltName=IP:127.0.0.1", "-keyout", work / "api.key", "-out", work / "api.crt"], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(work / "api.crt", work / "api.key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


class Pod:
    """Does what the kubelet would for one pod of the StatefulSet."""

    def __init__(self, release, ordinal):
        self.release, self.ordinal = release, ordinal
        self.name, self.root = f"purlin-{ordinal}", release.work / f"purlin-{ordinal}"
        self.uid = str(uuid.uuid4())
        spec = release.stateful_set["spec"]["template"]["spec"]
        (self.root / "data/lost+found").mkdir(parents=True, exist_ok=True)
        for volume in spec["volumes"]:
            shutil.rmtree(self.root / volume["name"], ignore_errors=True)
            (self.root / volume["name"]).mkdir()
            for name, content in release.files(volume).items():
                (self.root / volume["name"] / name).write_bytes(content.replace(b"0.0.0.0", address(ordinal).encode()))
        for container in spec.get("initContainers", []):
            assert self.run(container).wait(60) == 0, f"the init container of {self.name} failed"
        (self.container,) = spec["containers"]
        self.process = self.run(self.container)

    def localize(self, container, text):
        mounts = {mount["mountPath"]: str(self.root / mount["name"]) for mount in container["volumeMounts"]}
        text = re.sub("|".join(sorted(mounts, key=len, reverse=True)), lambda path: mounts[path[0]], text)
        text = text.replace("$(POD_NAME)", self.name).replace("0.0.0.0", address(self.ordinal))
        text = text.replace("kubernetes.default.svc/", f"{self.release.api}/")
        text = re.sub(r"purlin-(\d+)\.(purlin-nodes\.default\.svc\.cluster\.local|example\.test)", lambda pod: address(pod[1]), text)
        assert not re.search(r"\.svc[\w.]*[:/]", text), f"this would leave the machine: {text}"
        return text

    def environment(self, container):
        fields = {"metadata.name": self.name, "metadata.uid": self.uid, "spec.nodeName": f"worker-{self.ordinal}", f"metadata.labels['{ZONE}']": zone(self.ordinal)}
        given = {one["name"]: one.get("value") or fields[one["valueFrom"]["fieldRef"]["fieldPath"]] for one in container["env"]}
        for source in container.get("envFrom", []):
            given = {name: base64.b64decode(data).decode() for name, data in self.release.secrets[source["secretRef"]["name"]].items()} | given
        return {"PATH": os.environ["PATH"], **{name: self.localize(container, value) for name, value in given.items()}}

    def run(self, container):
        words = [self.localize(container, word) for word in container.get("command", []) + container.get("args", [])]
        log = self.release.work / f"{self.name}-{container['name']}.log"
        return Process(words if "command" in container else [BINARY, *words], log, env=self.environment(container))

    def passes(self, probe):
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} ended with {self.process.returncode}")
        request = self.container[probe]["httpGet"]
        (port,) = [one["containerPort"] for one in self.container["ports"] if one["name"] == request["port"]]
        return get(f"{address(self.ordinal)}:{port}", request["path"], UNVERIFIED if request["scheme"] == "HTTPS" else None)[0] == 200

    def wait_for(self, *probes):
        for probe in probes:
            eventually(lambda: self.passes(probe), f"{probe} of {self.name}")


class Release:
    def __init__(self, work, values):
        self.work, self.api, self.pods, self.secrets = work, start_api(work), {}, {}
        self.upgrade(values)

    def upgrade(self, values):
        self.manifests = render(values)
        self.stateful_set = self.manifests["StatefulSet", "purlin"]
        # `helm upgrade` keeps the Secret through `lookup`, which `helm template` cannot run.
        self.secrets = {name: one["data"] for (kind, name), one in self.manifests.items() if kind == "Secret"} | self.secrets

    def files(self, volume):
        if "configMap" in volume:
            return {name: text.encode() for name, text in self.manifests["ConfigMap", volume["configMap"]["name"]]["data"].items()}
        if "secret" in volume:
            return {name: base64.b64decode(data) for name, data in self.secrets[volume["secret"]["secretName"]].items()}
        return {"token": TOKEN.encode(), "ca.crt": (self.work / "api.crt").read_bytes()} if "projected" in volume else {}

    def start(self):
        """Starts the missing pods together, pod 0 last, and waits until the cluster is healthy."""
        assert self.stateful_set["spec"]["podManagementPolicy"] == "Parallel"
        for ordinal in reversed(range(self.stateful_set["spec"]["replicas"])):
            self.pods[ordinal] = self.pods.get(ordinal) or Pod(self, ordinal)
        for pod in self.pods.values():
            pod.wait_for("startupProbe", "livenessProbe", "readinessProbe")

    def stop(self, *ordinals):
        pods = [self.pods.pop(ordinal) for ordinal in ordinals or list(self.pods)]
        for pod in pods:
            pod.process.terminate()
        assert [pod.process.wait(60) for pod in pods] == [0] * len(pods)

    def login(self):
        """The flags that stand for `kubectl exec` in the last pod."""
        pod = self.pods[max(self.pods)]
        config = pod.environment(pod.container).get("PURLIN_COMMAND_CONFIG")
        return [f"{address(pod.ordinal)}:9092", *(["--command-config", config] if config else [])]

    def purlin(self, line, given=None):
        return purlin(*line.split(), "-b", *self.login(), given=given)

    def json(self, line):
        return json.loads(self.purlin(f"{line} -o json"))


def manifests():
    found = render({"external": {"enabled": True, "domain": "example.test"}, "security": {"existingSecret": "mine"},
                    "podMonitor": {"enabled": True, "secret": "scrape"}})
    labels = found["StatefulSet", "purlin"]["spec"]["template"]["metadata"]["labels"]
    budget, headless = found["PodDisruptionBudget", "purlin"]["spec"], found["Service", "purlin-nodes"]["spec"]
    assert budget == {"maxUnavailable": 1, "selector": {"matchLabels": labels}}, budget
    assert headless["publishNotReadyAddresses"] and headless["selector"] == labels, headless
    assert ("Service", "purlin-2-external") in found and ("Secret", "purlin") not in found
    # The API server rejects a traffic policy on a ClusterIP Service.
    for external, policy in [({}, "Local"), ({"externalTrafficPolicy": None}, "Local"),
                             ({"externalTrafficPolicy": "Cluster"}, "Cluster"), ({"serviceType": "ClusterIP"}, None)]:
        found = render({"external": {"enabled": True, "domain": "example.test", **external}})
        policies = [found["Service", f"purlin-{ordinal}-external"]["spec"].get("externalTrafficPolicy") for ordinal in range(3)]
        assert policies == [policy] * 3, (external, policies)
    # Rendered only: such a pod would ask a metadata service.
    identity = {"iam.gke.io/gcp-service-account": "purlin@example.test"}
    found = render({"tieredStorage": {"url": "gs://logs", "instanceCredentials": True}, "serviceAccount": {"annotations": identity},
                    "podLabels": {"team": "logs"}})
    assert found["ServiceAccount", "purlin"]["metadata"]["annotations"] == identity
    assert found["StatefulSet", "purlin"]["spec"]["template"]["metadata"]["labels"] == labels | {"team": "logs"}
    assert '"purlin.remote.instance.credentials" = true' in found["ConfigMap", "purlin"]["data"]["purlin.toml"]
    assert "remote" not in render({"tieredStorage": None, "serviceAccount": None})["ConfigMap", "purlin"]["data"]["purlin.toml"]
    chart = YAML(typ="safe").load(CHART / "Chart.yaml")
    version = re.search(r'^version = "(.*)"', (DEPLOY.parent / "Cargo.toml").read_text(), re.MULTILINE)[1]
    assert chart["version"] == chart["appVersion"] == version, f"the chart is not at version {version}"
    for values, cause in [({"replica": 5}, "replica"), ({"external": {"enabled": True}}, "external.domain"),
                          ({"tieredStorage": {"url": "logs/prod"}}, "tieredStorage")]:
        done = helm("template", "purlin", values=values)
        assert done.returncode != 0 and cause in done.stderr, done.stderr
    [container] = render({"rollingUpdate": {"seconds": 60}})["StatefulSet", "purlin"]["spec"]["template"]["spec"]["containers"]
    assert {"name": "POD_WAIT_SECONDS", "value": "60"} in container["env"]
    # A new cluster waits for a majority of the seeds, so they must exist.
    for values, count in [({"replicas": 1}, 1), ({"replicas": 2}, 2), ({"replicas": 5}, 3), ({"replicas": 1, "bootstrap": False}, 3)]:
        [container] = render(values)["StatefulSet", "purlin"]["spec"]["template"]["spec"]["containers"]
        [seeds] = [word for word in container["args"] if word.startswith("--seed=")]
        later = "".join(one["value"] for one in container["env"] if one["name"] == "PURLIN_LATER_SEEDS")
        assert (seeds.count(":9192"), later.count(":9192")) == (count, 3 - count), (values, seeds, later)
    print("helm: lint passes, and wrong values are rejected by name")


def assert_narrow(role):
    for rule in role["rules"]:
        assert rule["resourceNames"] and all(re.fullmatch(r"purlin(-\d+|-hold)?", name) for name in rule["resourceNames"]), rule


def rolling_updates():
    def stateful_set(replicas, ready, strategy=None):
        # Kubernetes omits a count of zero.
        status = {"readyReplicas": ready} if ready else {}
        return {"StatefulSet": {"spec": {"replicas": replicas, "updateStrategy": strategy or partition(0)}, "status": status}}

    def partition(ordinal):
        return {"type": "RollingUpdate", "rollingUpdate": {"partition": ordinal}}

    # An upgrade has the defaults of an install, also if it reuses values that lack a key. The grace period covers the longer wait.
    both, off = {"purlin-update", "purlin-scale"}, {"rollingUpdate": {"wait": False}}
    for values, seconds, roles in [({}, 3690, both), ({"rollingUpdate": None, "scaleDown": None}, 3690, both), ({"rollingUpdate": {"seconds": 60}}, 1890, both),
                                   (off, 1890, {"purlin-scale"}), ({"scaleDown": {"drain": False}}, 3690, {"purlin-update"}),
                                   ({"rack": {"source": "none"}}, 3690, {"purlin-update"}), ({"rack": {"source": "none"}, **off}, 90, set())]:
        found = render_upgrade(values, stateful_set(3, 3))
        assert found["StatefulSet", "purlin"] == by_name(helm("template", "purlin", values=values))["StatefulSet", "purlin"], values
        pod = found["StatefulSet", "purlin"]["spec"]["template"]["spec"]
        assert (pod["terminationGracePeriodSeconds"], {name for kind, name in found if kind == "Role"}) == (seconds, roles), values
        hook = pod["containers"][0].get("lifecycle", {}).get("preStop", {}).get("exec", {}).get("command", [])
        assert (bool(hook), "--keep-node" in hook) == (bool(roles), roles == {"purlin-update"}), values
        for name in roles:
            assert_narrow(found["Role", name])

    on_delete, worker = {"type": "OnDelete"}, {"Deployment": {"spec": {}}}
    for values, existing, strategy in [
        ({}, stateful_set(3, 2), partition(3)), ({}, stateful_set(3, 0), partition(3)), ({"replicas": 5}, stateful_set(3, 2, on_delete) | worker, partition(3)),
        ({}, stateful_set(3, 3), None), ({}, stateful_set(0, 0), None), ({}, stateful_set(1, 0), None), ({"replicas": 0}, stateful_set(3, 2), None),
        (off, stateful_set(3, 2), None), ({"image": {"tag": "0.1.4"}}, stateful_set(3, 2), None),
        (off, stateful_set(3, 2, on_delete) | worker, partition(0)), ({}, stateful_set(3, 3, partition(2)), None),
    ]:
        found = render_upgrade(values, existing)
        assert found["StatefulSet", "purlin"]["spec"].get("updateStrategy") == strategy, (values, existing)
        assert (("Deployment", "purlin-hold") in found) == (("Role", "purlin-hold") in found) == (strategy == partition(3)), (values, existing)

    values = {"podLabels": {"team": "logs"}, "external": {"enabled": True, "domain": "example.test"}}
    found = render_upgrade(values, stateful_set(3, 2))
    assert found["StatefulSet", "purlin"]["spec"]["template"] == render(values)["StatefulSet", "purlin"]["spec"]["template"], "a hold would restart the pods"
    assert_narrow(found["Role", "purlin-hold"])
    pod = found["Deployment", "purlin-hold"]["spec"]["template"]
    for (kind, name), one in found.items():
        assert kind != "Service" or not one["spec"]["selector"].items() <= pod["metadata"]["labels"].items(), name
    # The command takes its arguments, and fails only for the lack of credentials.
    with scratch() as work:
        words = [re.sub(r"^--credentials=.*", f"--credentials={work}", word).replace("kubernetes.default.svc", "127.0.0.1:1") for word in pod["spec"]["containers"][0]["args"]]
        done = subprocess.run([BINARY, *words], capture_output=True, text=True, timeout=60)
    assert done.returncode == 1, done.stderr
    print("helm: an upgrade has the defaults of an install, and is held only while a pod is down")


def lifecycle(work):
    """The default values, which turn security on."""
    values = {"config": {"log.retention.ms": 604800001}, "schemaRegistry": {"enabled": True}, "http": {"enabled": True}}
    release = Release(work, values)
    release.start()
    until_healthy(*release.login())
    cluster = release.json("cluster describe")["cluster"]
    assert sorted(row["rack"] for row in release.json("node list")) == ["a", "b", "c"]
    assert release.json("cluster config get log.retention.ms")[0]["value"] == "604800001"
    release.purlin("topic create orders -p 6 -r 3")
    release.purlin("produce orders", given="one\ntwo\n")
    tls = ssl.create_default_context(cafile=work / "purlin-0/data/data/tls/ca.pem")
    password = base64.b64decode(release.secrets["purlin"]["admin-password"])
    basic = {"Authorization": "Basic " + base64.b64encode(b"admin:" + password).decode()}
    assert [get(f"{address(1)}:9644", "/metrics", tls, headers)[0] for headers in ({}, basic)] == [401, 200]
    assert [get(f"{address(1)}:8081", "/subjects", tls, headers)[0] for headers in ({}, basic)] == [401, 200]
    assert {"name": "registry", "port": 8081} in release.manifests["Service", "purlin"]["spec"]["ports"]
    assert [get(f"{address(1)}:8082", "/topics", tls, headers)[0] for headers in ({}, basic)] == [401, 200]
    assert {"name": "http", "port": 8082} in release.manifests["Service", "purlin"]["spec"]["ports"]
    print("helm: first start, with TLS, a login, the schema registry, the HTTP port and zones as racks")

    release.stop()
    values = {"bootstrap": False, "external": {"enabled": True, "domain": "example.test"}}
    release.upgrade(values)
    alone = release.pods[0] = Pod(release, 0)
    alone.wait_for("startupProbe", "livenessProbe")
    assert not alone.passes("readinessProbe")
    release.start()
    until_healthy(*release.login())
    assert release.json("cluster config get log.retention.ms")[0]["source"] == "default"
    outside = json.loads(purlin("node", "list", "-o", "json", "-b", f"{address(0)}:9094", *release.login()[1:]))
    assert {row["address"] for row in outside} == {f"{address(ordinal)}:9094" for ordinal in range(3)}, outside
    print("helm: full restart; a removed setting is gone, and the external listener works")

    template = release.stateful_set["spec"]["template"]
    release.upgrade({**values, "replicas": 4})
    assert release.stateful_set["spec"]["template"] == template, "scaling would restart every pod"
    release.start()
    eventually(lambda: [row for row in release.json("node list") if row["node"] == 4 and row["replicas"]], "replicas on the new pod")
    eventually(lambda: not release.json("partition reassignments"), "the end of the moves")
    until_healthy(*release.login())
    print("helm: scale-up; the new pod received replicas")

    release.stop(0)
    shutil.rmtree(work / "purlin-0")
    release.upgrade({**values, "replicas": 4, "bootstrap": True})
    release.start()
    release.purlin("node remove 1")
    until_healthy(*release.login())
    described = release.json("cluster describe")
    assert (described["cluster"], [row["node"] for row in described["brokers"]]) == (cluster, [2, 3, 4, 5]), described
    assert sorted(release.purlin("consume orders --from-beginning --exit-at-end").split()) == ["one", "two"]
    print("helm: pod 0 lost its volume and joined as a new node; no record was lost")
    release.stop()


def single(work):
    store = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
    threading.Thread(target=store.serve_forever, daemon=True).start()
    tiers = {"url": "s3://logs/prod", "region": "eu-north-1", "endpoint": f"http://127.0.0.1:{store.server_port}", "existingSecret": "keys"}
    release = Release(work, {"replicas": 1, "security": {"enabled": False}, "rack": {"source": "podLabel"}, "tieredStorage": tiers})
    release.secrets["keys"] = {"AWS_ACCESS_KEY_ID": base64.b64encode(b"key-id"), "AWS_SECRET_ACCESS_KEY": base64.b64encode(b"test-secret")}
    release.start()
    assert [row["rack"] for row in release.json("node list")] == ["a"]
    eventually(lambda: Store.reads, "a request to the object store")
    path, signature = Store.reads[0]
    assert path.startswith("/logs/prod/") and re.search(r"=key-id/\d+/eu-north-1/", signature), Store.reads
    # As after `kubectl scale`, pod 1 has the arguments of a release of one pod.
    release.pods[1] = Pod(release, 1)
    release.pods[1].wait_for("readinessProbe")
    release.stop(0)
    shutil.rmtree(work / "purlin-0")
    release.pods[0] = Pod(release, 0)
    release.pods[0].process.wait_for("a cluster exists already")
    release.pods.pop(0).process.kill()
    release.stop()
    print("helm: one pod without security, with its rack from a pod label and its bucket's keys from a Secret")


manifests()
rolling_updates()
for scenario in (single, lifecycle):
    with scratch() as directory:
        scenario(directory)
