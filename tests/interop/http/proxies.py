"""Debian's nginx and HAProxy in front of a cluster's HTTP ports.

    with Proxy("haproxy", cluster) as proxy:                  # the file of the manual
    with Proxy("nginx", cluster, defaults=True) as proxy:     # the proxy's bare defaults

Send requests to `proxy.url`. For a secure cluster, trust `proxy.ca_file`.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import Sequence

from pages import section
from purlin_cluster import Cluster, Node, Process, eventually, free_port

PROXIES = ["nginx", "haproxy"]

# Only what each needs to forward at all. HAProxy's timeouts are those of Debian's file.
# nginx sends the upstream's name as Host, which a port on loopback checks.
DEFAULTS = {
    "nginx": """
upstream localhost {
    server node1:8082;
}
server {
    listen 8082;
    location / {
        proxy_pass http://localhost;
    }
}
""",
    "haproxy": """
defaults
    mode http
    timeout connect 5000
    timeout client 50000
    timeout server 50000
listen purlin
    bind :8082
    server node1 node1:8082
""",
}


def manual(program: str, is_secure: bool) -> str:
    """The file that the manual shows, with its changes for a secure cluster."""
    text, changes = re.findall(r"```\w+\n(.*?)```", section(f"docs/operating/PROXIES.md#{program}"), re.DOTALL)
    for old, new in re.findall(r"^-(.*\n)((?:\+.*\n)+)", changes if is_secure else "", re.MULTILINE):
        assert text.count(old) == 1, old
        text = text.replace(old, re.sub(r"^\+", "", new, flags=re.MULTILINE))
    return text


class Proxy:
    """Runs within a `with` block, in front of `nodes`, or else of all nodes. `defaults` needs a cluster without TLS."""

    def __init__(self, program: str, cluster: Cluster, defaults: bool = False, nodes: Sequence[Node] = ()) -> None:
        assert shutil.which(program), f"{program} is missing; run the tests with tests/interop/http/run"
        self.program, self.cluster, self.nodes = program, cluster, nodes or cluster.nodes
        self.is_secure = cluster.scheme == "https"
        assert not (defaults and self.is_secure), "a proxy has no defaults for TLS"
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"{cluster.scheme}://{self.address}"
        self.folder = cluster.folder / f"{program}-{self.port}"
        self.ca_file = self.folder / "proxy.crt"
        self.config = self._localise(DEFAULTS[program] if defaults else manual(program, self.is_secure))

    def _localise(self, text: str) -> str:
        """Replaces hosts, ports and paths, and nothing else."""
        def servers(first: re.Match[str]) -> str:
            return "".join(
                first[0].replace("node1:8082", node.http).replace("node1", f"node{node.id}")
                .replace("port 9644", f"port {node.admin.rpartition(':')[2]}")
                for node in self.nodes
            )

        text = re.sub(r"^ *server .*node[23]:8082.*\n", "", text, flags=re.MULTILINE)
        text = re.sub(r"^ *server .*node1:8082.*\n", servers, text, flags=re.MULTILINE)
        if len(self.nodes) == 1:
            text = text.replace("proxy_pass http://localhost;", f"proxy_pass http://{self.nodes[0].http};")
        text = re.sub(r"(listen|bind) :?8082", rf"\1 {self.address}", text)
        text = text.replace("/etc/purlin/ca.pem", str(self.cluster.ca_file)).replace("purlin.example", "localhost")
        return re.sub("/etc/purlin|/var/log/nginx", str(self.folder), text)

    def _nginx_file(self) -> str:
        """What Debian's nginx.conf puts around a site, for one process that writes only to its folder."""
        user = "user root root;" if os.geteuid() == 0 else ""
        paths = "".join(f"{kind}_temp_path {kind};\n" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        return (
            f"{user}\ndaemon off;\nmaster_process off;\npid nginx.pid;\nevents {{ worker_connections 768; }}\n"
            f"http {{\naccess_log access.log;\n{paths}{self.config}}}\n"
        )

    def _make_certificate(self) -> None:
        key = self.folder / "proxy.key"
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=proxy",
             "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", self.ca_file], check=True, capture_output=True,
        )
        (self.folder / "proxy.pem").write_text(self.ca_file.read_text() + key.read_text())

    def __enter__(self) -> "Proxy":
        self.folder.mkdir()
        if self.is_secure:
            self._make_certificate()
        file = self.folder / "proxy.conf"
        if self.program == "nginx":
            file.write_text(self._nginx_file())
            command = ["nginx", "-p", self.folder, "-e", "stderr", "-c", file]
        else:
            file.write_text(self.config)
            command = ["haproxy", "-db", "-n", 1000, "-f", file]
        self.process = Process(command, self.folder / "output.log")
        eventually(self._is_listening, f"{self.program} to listen")
        return self

    def _is_listening(self) -> bool:
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.program} has ended:\n{self.process.output}")
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    @property
    def logs(self) -> str:
        """All that the proxy has logged."""
        return "".join(path.read_text(errors="replace") for path in sorted(self.folder.glob("*.log")))

    def __exit__(self, *_: object) -> None:
        self.process.end(signal.SIGKILL)
