"""The chart on Kubernetes. The tests run no command of Purlin's that changes the cluster's nodes."""

import base64
import json
import time

import kubernetes
import pytest
from box import BOX, CURRENT, PREVIOUS, Load, attempt, build_image, manual, sh, succeeds, write
from kubernetes import api
from purlin_cluster import eventually

PAGE = "reference/HELM.md"
DEFAULT = "/api/v1/namespaces/default"
APPS = "/apis/apps/v1/namespaces/default"
SERVICE = "purlin.default.svc.cluster.local:9092"
short = pytest.mark.short

#: What one small machine without a registry needs.
SMALL = "--set image.repository=localhost/purlin,rack.image=localhost/curl:1,requireSeparateNodes=false,resources.requests.cpu=300m,resources.requests.memory=100Mi"


@pytest.fixture(scope="module", autouse=True)
def cluster():
    kubernetes.start()
    kubernetes.image_of("localhost/curl:1", "sh sed curl cp", "--change 'ENV PATH=/usr/bin'")
    kubernetes.load_image(build_image(CURRENT, "localhost/purlin:current"))


@pytest.fixture(autouse=True)
def release(request):
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed > failures:
        print(attempt("kubectl get statefulsets,deployments,pods,pdb,pvc; kubectl get events | tail -n 20").stdout)
        for name in pods():
            print(f"-- {name}\n" + attempt(f"kubectl logs {name} --all-containers --tail 25").stdout)
    # The box ends with the last test.
    if request.node is not request.session.items[-1]:
        attempt("helm uninstall purlin; kubectl delete jobs,pods,pvc,secrets --all --grace-period 1")


def pods():
    kubernetes.check_programs()
    return {pod["metadata"]["name"]: pod for pod in api(f"{DEFAULT}/pods")[1]["items"]}


def is_ready(pod):
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def stateful_set():
    return api(f"{APPS}/statefulsets/purlin")[1]


def is_rolled_out(count=3):
    current = stateful_set()
    nodes = [pod for pod in pods().values() if pod["metadata"].get("labels", {}).get("app.kubernetes.io/name") == "purlin"]
    is_updated = [is_ready(pod) and pod["metadata"]["labels"]["controller-revision-hash"] == current["status"].get("updateRevision") for pod in nodes]
    # The chart reads this count, and holds an upgrade while it is short.
    is_seen = current["status"].get("observedGeneration") == current["metadata"]["generation"] and current["status"].get("readyReplicas") == count
    return is_seen and is_updated == [True] * count


def await_rollout(count=3):
    eventually(lambda: is_rolled_out(count), f"{count} ready pods", 300)


def await_pod_0_down():
    eventually(lambda: stateful_set()["status"].get("readyReplicas") == 2 and (pod := pods().get("purlin-0")) and not is_ready(pod), "the failure of pod 0")


def break_pod_0():
    """Any update repairs this, because a new pod gets the right image again."""
    sh("kubectl set image pod/purlin-0 purlin=localhost/pause:1")
    await_pod_0_down()


def was_pod_0_updated_first():
    now = pods()
    return now["purlin-0"]["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] <= now["purlin-2"]["metadata"]["creationTimestamp"]


def inside(command, ordinal=0):
    return sh(f"kubectl exec purlin-{ordinal} -c purlin -- purlin {command}")


def await_healthy():
    succeeds("kubectl exec purlin-0 -c purlin -- purlin cluster health")


def nodes():
    return json.loads(inside("node list -o json"))


def is_fully_replicated():
    """Whether three running nodes hold every partition."""
    counts = [row["replicas"] for row in nodes() if row["state"] == "active"]
    return counts[0] >= 6 and counts == counts[:1] * 3


def install(flags="", staged=CURRENT, count=3):
    sh(f"helm install purlin {staged}/deploy/helm/purlin {SMALL} --set image.tag={staged.name},replicas={count} {flags}")
    await_rollout(count)
    await_healthy()
    inside(f"topic create orders -p 6 -r {min(count, 3)}")


def upgrade(flags):
    return attempt(f"helm upgrade purlin deploy/helm/purlin --reuse-values {flags}")


def roll_out(flags, count=3):
    done = upgrade(flags)
    assert done.returncode == 0, done.stderr
    await_rollout(count)


def login(ca=None):
    """The settings of a client, as the manual gets them."""
    password = base64.b64decode(api(f"{DEFAULT}/secrets/purlin")[1]["data"]["admin-password"]).decode()
    ca = ca or write(BOX / "ca.pem", inside("node ca show --pem") + "\n")
    return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(ca), "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin", "sasl.password": password}


def evict(ordinal, dry_run=False):
    name = f"purlin-{ordinal}"
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    status, response = api(f"{DEFAULT}/pods/{name}/eviction" + "?dryRun=All" * dry_run, eviction)
    assert status in (201, 429), response
    return status == 201


def replace(ordinal):
    """Evicts a pod as soon as the budget allows it, and takes its volume, as the loss of a machine with a local disk does."""
    name = f"purlin-{ordinal}"
    old = pods()[name]["metadata"]["uid"]
    # The claim stays for as long as the pod uses it.
    api(f"{DEFAULT}/persistentvolumeclaims/data-{name}", method="DELETE")
    eventually(lambda: evict(ordinal), f"the eviction of {name}", 180)
    eventually(lambda: (pod := pods().get(name)) and pod["metadata"]["uid"] != old, f"a new {name}")


def pre_sync(replicas, flags):
    """Runs the job as Argo CD renders it, without a look at the cluster. Returns whether it succeeded, and its log."""
    rendered = sh(f"helm template purlin deploy/helm/purlin {SMALL} --set image.tag={CURRENT.name},replicas={replicas} {flags} --show-only templates/hooks.yaml")
    [job] = [part for part in rendered.split("\n---\n") if "name: purlin-scale-down" in part]
    sh(f"kubectl create -f {write(BOX / 'job.yaml', job)}")
    ended = eventually(lambda: api("/apis/batch/v1/namespaces/default/jobs/purlin-scale-down")[1]["status"].get("conditions"), "the end of the job", 240)
    log = sh("kubectl logs job/purlin-scale-down")
    sh("kubectl delete job purlin-scale-down")
    return not any(one["type"].startswith("Fail") for one in ended), log


def claims():
    return api(f"{DEFAULT}/persistentvolumeclaims")[1]["items"]


@short
def test_a_pod_that_loses_its_volume_is_whole_again_before_the_next_eviction():
    install()
    assert {row["rack"] for row in nodes()} == {"north"}
    with Load(SERVICE, "orders", login()):
        replace(2)
        eventually(lambda: evict(1, dry_run=True), "room in the budget", 180)
        held = {(row["role"], row["replicas"]) for row in nodes() if row["state"] == "active"}
        assert held == {("voter", 6)}, nodes()
        before = {name: pod["metadata"]["uid"] for name, pod in pods().items() if is_ready(pod)}
        refused = upgrade("--set-json 'config={\"log.retenton.ms\":1}'")
        assert refused.returncode != 0 and "did you mean 'log.retention.ms'" in sh("kubectl logs job/purlin-check"), refused
        assert {name: pod["metadata"]["uid"] for name, pod in pods().items() if is_ready(pod)} == before


def test_an_upgrade_scaling_and_the_replacement_of_every_pod_lose_nothing():
    kubernetes.load_image(build_image(PREVIOUS, "localhost/purlin:previous"))
    install("--set-json 'config={\"log.retention.hours\":48}'", PREVIOUS)
    with Load(SERVICE, "orders", login()) as load:
        roll_out("--set bootstrap=false")
        sh("kubectl get role purlin-update purlin-scale")
        # The pods of the previous release do not wait for each other, so only the hold keeps them serving.
        break_pod_0()
        roll_out("--set image.tag=current")
        assert was_pod_0_updated_first()
        for count in (5, 3, 4, 3):
            roll_out(f"--set replicas={count}", count)
            eventually(lambda: [bool(row["replicas"]) for row in nodes()] == [True] * count, f"replicas on {count} nodes")
            load.advances()
        old = {row["node"] for row in nodes()}
        for ordinal in range(3):
            replace(ordinal)
        await_rollout()
        eventually(lambda: not old & {row["node"] for row in nodes()}, "the removal of the old ids")
    assert [(row["state"], row["role"]) for row in nodes()] == [("active", "voter")] * 3
    assert is_fully_replicated()
    await_healthy()


def test_an_upgrade_while_a_pod_is_down_keeps_the_others_serving_and_can_repair_it():
    def uid(ordinal):
        return pods().get(f"purlin-{ordinal}", {}).get("metadata", {}).get("uid")

    def await_new_pod_0(old):
        eventually(lambda: uid(0) not in (None, old), "the update of pod 0", 180)
        await_pod_0_down()

    def hold_log():
        return attempt("kubectl logs deployment/purlin-hold").stdout

    def assert_undisturbed():
        load.advances()
        assert [uid(1), uid(2)] == others and not any("deletionTimestamp" in pods()[f"purlin-{ordinal}"]["metadata"] for ordinal in (1, 2))

    def set_retention(hours):
        return f"--set-json 'config={{\"log.retention.hours\":{hours}}}'"

    install("--set minReadySeconds=0")
    [data] = [kubernetes.volume_of(claim) / "data" for claim in claims() if claim["metadata"]["name"] == "data-purlin-0"]
    with Load(SERVICE, "orders", login()) as load:
        # No upgrade repairs a directory that the node cannot open.
        first, *others = [uid(ordinal) for ordinal in range(3)]
        sh(f"chown 0:0 {data}; chmod 700 {data}; kubectl delete pod purlin-0 --grace-period 5")
        await_new_pod_0(first)
        # The second upgrade finds the first one held, and must not conflict with what the worker has changed.
        for hours in (48, 72):
            broken = uid(0)
            done = upgrade(set_retention(hours))
            assert done.returncode == 0 and "is held, because only 2 of 3 pods were ready" in done.stdout, done
            await_new_pod_0(broken)
            eventually(lambda: "waiting for purlin-0" in hold_log(), "the worker's log")
            assert_undisturbed()
        broken = uid(0)
        sh("helm rollback purlin 1")
        assert stateful_set()["spec"]["updateStrategy"]["type"] == "RollingUpdate" and api(f"{APPS}/deployments/purlin-hold")[0] == 404
        await_new_pod_0(broken)
        assert_undisturbed()
        sh(f"chown 65532:65532 {data}; kubectl delete pod purlin-0")
        await_rollout()

        break_pod_0()
        done = upgrade(f"{set_retention(96)} --wait --timeout 280s")
        assert done.returncode == 0 and "is held" in done.stdout, done
        assert is_rolled_out() and was_pod_0_updated_first()
        assert api(f"{APPS}/deployments/purlin-hold")[1]["spec"]["replicas"] == 0
        for path in ("statefulsets/purlin", "deployments/purlin-hold"):
            assert "purlin" not in [owner["manager"] for owner in api(f"{APPS}/{path}")[1]["metadata"]["managedFields"]], path
        await_healthy()

        # Without Helm, Kubernetes deletes pod 2, whose hook then waits.
        break_pod_0()
        broken, *others = [uid(ordinal) for ordinal in range(3)]
        sh(f"chown 0:0 {data}; kubectl rollout restart statefulset purlin")
        eventually(lambda: "until the cluster can spare it" in sh("kubectl logs purlin-2 -c purlin"), "the wait of pod 2")
        eventually(lambda: uid(0) not in (None, broken), "the update of pod 0")
        # Longer than a pod waits for a cluster that cannot answer.
        deadline = time.monotonic() + 35
        while time.monotonic() < deadline:
            load.advances()
            assert [uid(1), uid(2)] == others
    # A pod that waits holds up no uninstall.
    sh("helm uninstall purlin")
    eventually(lambda: not any(uid(ordinal) for ordinal in range(3)), "the end of the pods", 120)


def test_a_scale_down_that_would_cost_replicas_changes_nothing():
    install("--set security.enabled=false")
    assert upgrade("--set replicas=2").returncode != 0
    assert "replication factor of orders" in sh("kubectl logs job/purlin-scale-down").replace("'", "")
    assert [row["state"] for row in nodes()] == ["active"] * 3


def test_pods_that_other_tools_scale_away_move_their_replicas_first():
    def is_done():
        return [row["state"] for row in nodes()] == ["active"] * 3

    install()
    roll_out("--set replicas=5", 5)
    inside("topic create single -p 10 -r 1")
    with Load(SERVICE, "single", login()) as load:
        sh("kubectl scale statefulset purlin --replicas 4")
        await_rollout(4)
        load.advances()
        sh("kubectl scale statefulset purlin --replicas 5")
        await_rollout(5)
        sh("helm rollback purlin 1 --force-conflicts")
        await_rollout()
        assert is_done(), nodes()
        load.advances()
        sh("kubectl scale statefulset purlin --replicas 2")
        eventually(lambda: "replication factor of orders" in sh("kubectl logs purlin-2 -c purlin").replace("'", ""), "the refusal")
        assert is_done(), nodes()
        load.advances()
        # As the hook leaves it if it has begun to move replicas.
        [leaving] = [row["node"] for row in nodes() if row["address"].startswith("purlin-2.")]
        # It fails for the partitions that have no other replica, but leaves its mark.
        attempt(f"kubectl exec purlin-0 -c purlin -- purlin node drain {leaving}")
        assert [row["node"] for row in nodes() if row["state"] == "draining"] == [leaving]
        sh("kubectl scale statefulset purlin --replicas 3")
        await_rollout()
        assert is_done(), nodes()
    await_healthy()


def test_a_rollback_removes_a_node_before_its_external_service():
    flags = "--set external.enabled=true,external.serviceType=NodePort"
    install(flags)
    roll_out("--set replicas=4", 4)
    inside("topic create single -p 8 -r 1")

    with Load(f"{kubernetes.ADDRESS}:30091", "single", login()) as load:
        load.advances()
        # As in a rolling update, a pod that stays is down when the job starts.
        sh("kubectl delete pod purlin-2; helm rollback purlin")
        assert len(nodes()) == 3 and attempt("kubectl get service purlin-3-external").returncode != 0
        await_rollout()
    await_healthy()
    # A rollback that keeps all pods does not need the cluster.
    sh("kubectl delete pod purlin-1 purlin-2 --wait=false; helm rollback purlin 1")
    # Nor does it need pod 0.
    sh("kubectl scale statefulset purlin --replicas=0; kubectl wait --for=delete pod/purlin-0 --timeout=120s")
    sh("helm rollback purlin 1 --timeout 60s")


def test_the_job_of_argo_cd_logs_in_and_removes_pods_that_run_or_are_down():
    flags = "--set external.enabled=true,external.serviceType=NodePort,scaleDown.drain=false"

    def syncs(replicas):
        has_succeeded, log = pre_sync(replicas, flags)
        assert has_succeeded, log

    # The first sync has neither a cluster nor a Secret.
    syncs(3)
    install(flags)
    roll_out("--set replicas=5", 5)
    inside("topic create single -p 10 -r 1")
    with Load(SERVICE, "single", login()) as load:
        syncs(5)
        assert len(nodes()) == 5
        syncs(4)
        assert len(nodes()) == 4
        sh("kubectl scale statefulset purlin --replicas=4")
        load.advances()
    sh("kubectl scale statefulset purlin --replicas=3; kubectl wait --for=delete pod/purlin-3 --timeout=120s")
    has_succeeded, log = pre_sync(3, flags)
    assert not has_succeeded and "single" in log and len(nodes()) == 4, log
    # A cluster that is broken anyway holds nothing up.
    sh("kubectl scale statefulset purlin --replicas=2; kubectl wait --for=delete pod/purlin-2 --timeout=120s")
    has_succeeded, log = pre_sync(3, flags)
    assert has_succeeded and "the change goes on" in log, log
    sh("kubectl scale statefulset purlin --replicas=3")
    await_rollout()
    inside("topic delete single")
    syncs(3)
    assert len(nodes()) == 3
    await_healthy()
    # A stale Secret holds up no sync that keeps all pods.
    api(f"{DEFAULT}/secrets/purlin", {"stringData": {"admin-password": "not-yet-in-use"}}, "PATCH")
    syncs(3)


def test_a_pod_with_a_new_volume_logs_in_although_the_secret_is_stale():
    install()
    api(f"{DEFAULT}/secrets/purlin", {"stringData": {"admin-password": "not-yet-in-use"}}, "PATCH")
    replace(2)
    await_rollout()
    succeeds("kubectl exec purlin-2 -c purlin -- purlin topic describe orders")


def test_no_pod_is_evicted_while_a_node_in_maintenance_is_not_replaced():
    install()
    [old] = [row["node"] for row in nodes() if row["address"].startswith("purlin-2.")]
    inside(f"node maintenance {old}")
    replace(2)
    eventually(lambda: [row["state"] for row in nodes()].count("active") == 3, "the new node")
    for _ in range(15):
        assert not evict(1, dry_run=True)
        time.sleep(1)
    inside(f"node maintenance {old} --undo")
    eventually(lambda: evict(1, dry_run=True), "room in the budget")


def test_clients_read_and_delete_while_all_volumes_are_full_and_the_volumes_grow():
    install("--set storage.size=300Mi,security.enabled=false")
    inside("topic create junk -p 1 -r 3")
    with Load(SERVICE, "orders") as load:
        pass
    for claim in claims():
        attempt(f"cat /dev/zero >{kubernetes.volume_of(claim)}/other")
    eventually(lambda: all("disk_full" in row["findings"] for row in nodes()), "full disks")
    # Longer than the readiness probe takes to fail.
    time.sleep(10)
    load.check()
    sh(f"purlin topic delete junk -b {SERVICE}")
    sh(manual(PAGE, "--cascade=orphan"))
    await_rollout()
    with Load(SERVICE, "other"):
        await_healthy()
    load.check()
    assert {claim["status"]["capacity"]["storage"] for claim in claims()} == {"200Gi"}


def test_a_default_of_the_cluster_follows_the_values_but_not_over_an_operators_change():
    def value():
        [row] = json.loads(inside("cluster config get min.insync.replicas -o json"))
        return None if row["source"] == "default" else row["value"]

    install(count=1)
    roll_out("--set-json 'config={\"min.insync.replicas\":3}'", 1)
    assert value() == "3"
    inside("cluster config set min.insync.replicas=2")
    sh("kubectl delete pod purlin-0")
    await_rollout(1)
    assert value() == "2"
    inside("cluster config set min.insync.replicas=3")
    sh(f"helm upgrade purlin deploy/helm/purlin {SMALL} --reset-values --set image.tag=current,replicas=1")
    await_rollout(1)
    assert value() is None
    for refused in ("--set tieredStorage.url=s3://bucket/without-keys", "--set-json 'config={\"purlin.http.listener\":\"0.0.0.0:9644\"}'"):
        assert upgrade(refused).returncode != 0
        assert "error:" in sh("kubectl logs job/purlin-check")


def test_the_admin_password_changes_only_by_a_command():
    def set_secret(password):
        api(f"{DEFAULT}/secrets/purlin", {"stringData": {"admin-password": password}}, "PATCH")

    def logs_in(settings):
        file = write(BOX / "client.properties", "".join(f"{key}={value}\n" for key, value in settings.items()))
        return attempt(f"purlin topic list -b {SERVICE} --command-config {file}").returncode == 0

    def restart():
        sh("kubectl delete pod purlin-0")
        await_rollout(1)

    install(count=1)
    first = login()
    set_secret("second-password")
    restart()
    second = login()
    assert logs_in(first) and not logs_in(second)
    advice = "purlin user set-password admin --password-file /etc/purlin-secret/admin-password"
    assert advice in sh("kubectl logs purlin-0 -c purlin")
    sh(manual(PAGE, advice))
    await_healthy()
    set_secret(first["sasl.password"])
    restart()
    await_healthy()
    assert logs_in(second) and not logs_in(first)


def test_node_ports_own_certificates_extra_volumes_a_memory_limit_and_any_user():
    tls = BOX / "tls"
    sh(f"""
        mkdir {tls}; cd {tls}
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=purlin -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:*.purlin-nodes.default.svc.cluster.local,IP:{kubernetes.ADDRESS}'
        kubectl create secret generic own --from-file tls.crt --from-file tls.key --from-file ca.crt
    """)
    values = write(BOX / "values.json", json.dumps({
        "external": {"enabled": True, "serviceType": "NodePort"}, "security": {"tlsSecret": "own"}, "runAs": {"user": 1000720000, "group": 0},
        "extraVolumes": [{"name": "scratch", "emptyDir": {}}], "extraVolumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        "resources": {"limits": {"memory": "1Gi"}},
    }))
    install(f"--values {values}")
    with Load(f"{kubernetes.ADDRESS}:30091", "orders", login(tls / "ca.crt")):
        inside("cluster backup /scratch/backup")
    assert {(kubernetes.volume_of(claim) / "data").stat().st_uid for claim in claims()} == {1000720000}
    # Both kinds of job trust that certificate.
    roll_out("--set replicas=4", 4)
    roll_out("--set replicas=3")
    assert len(nodes()) == 3
    assert pre_sync(3, f"--values {values}") == (True, "")


def test_the_manuals_recovery_brings_back_a_cluster_that_lost_two_volumes():
    install()
    with Load(SERVICE, "orders", login()) as load:
        pass
    sh("kubectl delete pvc data-purlin-0 data-purlin-2 --wait=false; kubectl delete pod purlin-0 purlin-2")
    sh(manual(PAGE, "node\", \"recover\""), seconds=400)
    await_rollout()
    await_healthy()
    eventually(is_fully_replicated, "three replicas")
    load.check()
