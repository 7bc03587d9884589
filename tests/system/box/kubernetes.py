"""A Kubernetes cluster of one machine, from its own programs, with volumes in memory."""

import json
import os
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request

import pytest
from box import BOX, OPEN_FILES, set_up_podman, sh, succeeds, write
from purlin_cluster import eventually

ADDRESS = "10.2.0.1"
TOKEN = "administrator"
FILES = BOX / "kubernetes"
CERTIFICATE, KEY, CONFIG = (FILES / name for name in ("tls.crt", "tls.key", "config"))
PROGRAMS = {}
SOCKET = "unix:///run/containerd/containerd.sock"


def launch(words):
    """It ends with the box."""
    program = words.split()[0]
    PROGRAMS[program] = subprocess.Popen(words.split(), stdin=subprocess.DEVNULL, stdout=open(FILES / f"{program}.log", "w"), stderr=subprocess.STDOUT)


def api(path, body=None, method=None):
    """Returns the status and the decoded response. It is much cheaper than kubectl, so polls use it."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
    request = urllib.request.Request(f"https://{ADDRESS}:6443{path}", body and json.dumps(body).encode(), headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=30, context=ssl.create_default_context(cafile=CERTIFICATE)) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def load_image(tag):
    sh(f"podman save --quiet {tag} | ctr --namespace k8s.io images import -")


def image_of(tag, programs, changes=""):
    """An image with some of this machine's programs."""
    sh(f"""
        paths=$(for program in {programs}; do type -P $program; done)
        tar --create --dereference --hard-dereference $paths $(ldd $paths | grep -o '/[^ ]* (' | cut -d ' ' -f 1 | sort -u || true) |
            podman import --quiet {changes} - {tag}
    """)
    load_image(tag)


def start_control_plane():
    write(FILES / "tokens", f"{TOKEN},admin,admin,system:masters\n")
    sh(f"""
        ip link add machine up type bridge
        ip address add {ADDRESS}/24 dev machine
        ip route add default dev machine
        echo 1 >/proc/sys/net/ipv4/ip_forward
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -keyout {KEY} -out {CERTIFICATE} \
            -addext subjectAltName=IP:{ADDRESS},IP:10.96.0.1,DNS:kubernetes.default.svc
    """)
    write(CONFIG, json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "box",
        "clusters": [{"name": "box", "cluster": {"server": f"https://{ADDRESS}:6443", "certificate-authority": str(CERTIFICATE)}}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
        "contexts": [{"name": "box", "context": {"cluster": "box", "user": "admin"}}],
    }), 0o600)
    os.environ["KUBECONFIG"] = str(CONFIG)
    launch("etcd --data-dir /dev/shm/etcd --log-level error")
    launch(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS} --service-cluster-ip-range 10.96.0.0/24
        --tls-cert-file {CERTIFICATE} --tls-private-key-file {KEY} --token-auth-file {FILES}/tokens --authorization-mode RBAC
        --service-account-key-file {KEY} --service-account-signing-key-file {KEY} --service-account-issuer https://kubernetes.default.svc
        --kubelet-preferred-address-types InternalIP --enable-priority-and-fairness=false""")


def start_runtime():
    write("/etc/cni/net.d/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [
        {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True, "ipam": {"type": "host-local", "subnet": "10.3.0.0/24"}},
    ]}))
    write(FILES / "containerd.toml", """
        version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "localhost/pause:1"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = { bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d" }
    """)
    sh("rm -f /etc/cni/net.d/*podman*")
    launch(f"containerd --config {FILES}/containerd.toml")
    succeeds("ctr version")
    set_up_podman()
    image_of("localhost/pause:1", "catatonit", """--change 'ENTRYPOINT ["/usr/bin/catatonit", "-P"]'""")


def start_node():
    write(FILES / "kubelet.json", json.dumps({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "containerRuntimeEndpoint": SOCKET,
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local", "resolvConf": "", "failSwapOn": False,
        "protectKernelDefaults": True, "oomScoreAdj": 0, "maxOpenFiles": OPEN_FILES, "volumePluginDir": "/run/flex",
        "evictionHard": {"memory.available": "1Mi"}, "imageGCHighThresholdPercent": 100, "syncFrequency": "5s",
    }))
    write(FILES / "Corefile", f". {{\n  kubernetes cluster.local {{\n    kubeconfig {CONFIG}\n  }}\n}}\n")
    write("/etc/resolv.conf", f"nameserver {ADDRESS}\n")
    launch(f"kubelet --config {FILES}/kubelet.json --kubeconfig {CONFIG} --node-ip {ADDRESS} --node-labels topology.kubernetes.io/zone=north")
    launch(f"""kube-controller-manager --kubeconfig {CONFIG} --leader-elect=false --secure-port 0 --root-ca-file {CERTIFICATE}
        --service-account-private-key-file {KEY} --flex-volume-plugin-dir /run/flex --pvclaimbinder-sync-period 1s""")
    launch(f"kube-scheduler --kubeconfig {CONFIG} --leader-elect=false --secure-port 0")
    launch(f"kube-proxy --kubeconfig {CONFIG} --conntrack-max-per-core 0 --oom-score-adj 0 --masquerade-all"
           " --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0")
    launch(f"coredns -conf {FILES}/Corefile")


def volume_of(claim):
    return FILES / f"volumes/{claim['metadata']['uid']}"


def provision(claim):
    """Does what a storage driver would for a new claim, and for one that has grown."""
    meta, wanted, path = claim["metadata"], claim["spec"]["resources"]["requests"], volume_of(claim)
    size = wanted["storage"].removesuffix("i")
    if not path.exists():
        sh(f"mkdir -p {path}; mount -t tmpfs -o size={size},mode=755 tmpfs {path}")
        on_this_machine = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        api("/api/v1/persistentvolumes", {"metadata": {"name": meta["uid"]}, "spec": {
            "capacity": wanted, "accessModes": ["ReadWriteOnce"], "storageClassName": "memory", "local": {"path": str(path)},
            "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")}, "nodeAffinity": {"required": {"nodeSelectorTerms": [on_this_machine]}},
        }})
    elif claim["status"].get("capacity", wanted) != wanted:
        sh(f"mount -o remount,size={size} {path}")
        api(f"/api/v1/persistentvolumes/{meta['uid']}", {"spec": {"capacity": wanted}}, "PATCH")
        api(f"/api/v1/namespaces/{meta['namespace']}/persistentvolumeclaims/{meta['name']}/status", {"status": {"capacity": wanted}}, "PATCH")


def keep_provisioning():
    while True:
        for claim in api("/api/v1/persistentvolumeclaims")[1]["items"]:
            provision(claim)
        time.sleep(0.3)


def check_programs():
    for program, process in PROGRAMS.items():
        if process.poll() is not None:
            pytest.fail(f"{program} has ended:\n" + (FILES / f"{program}.log").read_text()[-2000:])


def is_up():
    check_programs()
    try:
        return api("/api/v1/namespaces/default")[0] == 200
    except OSError:
        return False


def start():
    start_control_plane()
    start_runtime()
    eventually(is_up, "the API server")
    start_node()
    api("/apis/storage.k8s.io/v1/storageclasses", {
        "metadata": {"name": "memory", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "example.test/memory", "allowVolumeExpansion": True,
    })
    threading.Thread(target=keep_provisioning, daemon=True).start()
