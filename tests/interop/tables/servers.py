"""An object store, two REST catalogs, and a proxy that injects faults. All listen on loopback only."""

import contextlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from purlin_cluster import ROOT, Process, eventually, free_port
from pyarrow import fs
from pyiceberg.catalog.rest import RestCatalog

KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret", "AWS_REGION": "us-east-1"}

# Without these, the AWS library in pyarrow asks the machine's metadata service.
os.environ.update(KEYS, AWS_EC2_METADATA_DISABLED="true", NO_PROXY="127.0.0.1", no_proxy="127.0.0.1")


def installed(*what: str) -> str:
    return subprocess.check_output([ROOT / "tests/interop/clients/install", *what], text=True).strip()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Seaweed:
    """SeaweedFS, with the bucket `plain`, and the bucket `lake` for its catalog's tables."""

    def __init__(self, folder: Path) -> None:
        self.weed = installed("seaweedfs")
        names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
        self.ports = {name: free_port() for name in [*names, "s3.port.iceberg"]}
        self.url, self.catalog_url = (f"http://127.0.0.1:{self.ports[it]}" for it in ("s3.port", "s3.port.iceberg"))
        self.environment = KEYS | {"AWS_ENDPOINT_URL": self.url}
        self.properties = {
            "s3.endpoint": self.url, "s3.region": "us-east-1",
            "s3.access-key-id": "test", "s3.secret-access-key": "test-secret",
        }
        self.process = Process(
            [self.weed, "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3",
             "-master.volumeSizeLimitMB=256", "-volume.max=100", "-filer.localSocket=filer.sock",
             "-s3.localSocket=s3.sock", *(f"-{name}={port}" for name, port in self.ports.items())],
            # A new server waits for ten seconds before it adds a second volume.
            folder / "log", cwd=folder, env=KEYS | {"PATH": os.environ["PATH"], "WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"},
        )
        self.files = fs.S3FileSystem(
            access_key="test", secret_key="test-secret", region="us-east-1", endpoint_override=self.url
        )

    def create_buckets(self) -> None:
        eventually(lambda: all(map(_is_listening, self.ports.values())), "SeaweedFS")
        master, filer = (f"-{it}=127.0.0.1:{self.ports[f'{it}.port']}.{self.ports[f'{it}.port.grpc']}" for it in ("master", "filer"))
        commands = "s3.bucket.create -name plain\ns3tables.bucket -create -name lake -account 000000000000\n"
        subprocess.run([self.weed, "shell", master, filer], input=commands, text=True, check=True, timeout=90)

    def catalog(self) -> RestCatalog:
        return RestCatalog("lake", uri=self.catalog_url, prefix="lake", **self.properties)

    def urls(self, directory: str) -> set[str]:
        """Of the objects below an s3:// URL."""
        selector = fs.FileSelector(directory.removeprefix("s3://"), recursive=True, allow_not_found=True)
        return {f"s3://{it.path}" for it in self.files.get_file_info(selector) if it.is_file}

    def read(self, url: str) -> bytes:
        with self.files.open_input_stream(url.removeprefix("s3://")) as stream:
            return stream.read()


@pytest.fixture(scope="session")
def seaweed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Seaweed]:
    server = Seaweed(tmp_path_factory.mktemp("seaweed"))
    with server.process:
        server.create_buckets()
        yield server


@pytest.fixture(scope="session")
def reference(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestCatalog]:
    """pyiceberg's client of Iceberg's reference catalog, whose tables are local files. Its `uri` is the catalog's."""
    folder, port = tmp_path_factory.mktemp("reference"), free_port()
    java = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={folder}"]
    with Process([*java, "-cp", installed("maven", "interop/tables/catalog"), "Serve", port, folder], folder / "log") as server:
        server.wait_for("ready\n")
        yield RestCatalog("reference", uri=f"http://127.0.0.1:{port}")


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, status: int, value: Any) -> "Response":
        return cls(status, json.dumps(value).encode(), {"content-type": "application/json"})


@dataclass
class Request:
    """The names of its headers are in lower case."""

    upstream: str
    method: str
    path: str
    headers: dict[str, str]
    body: bytes

    def forward(self) -> Response:
        with contextlib.closing(http.client.HTTPConnection(self.upstream, timeout=90)) as connection:
            connection.request(self.method, self.path, self.body, self.headers)
            response = connection.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders()}
            headers.pop("transfer-encoding", None)
            return Response(response.status, response.read(), headers)


Rule = Callable[[Request], Response | None]


class _Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: "Proxy"

    def handle(self) -> None:
        # Tests kill the client.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        length = int(headers.get("content-length", 0))
        request = Request(self.server.upstream, self.command, self.path, headers, self.rfile.read(length))
        response = self.server.rule(request) if len(request.body) == length else None
        if not response:
            self.close_connection = True
            return
        self.send_response_only(response.status)
        for name, value in ({"content-length": str(len(response.body))} | response.headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else response.body)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET


class Proxy(ThreadingHTTPServer):
    """Within a `with` block, passes each request to `rule`. If that returns None, the connection is closed."""

    request_queue_size = 128

    def __init__(self, upstream: str, rule: Rule = Request.forward, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream, self.rule = upstream.removeprefix("http://"), rule
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)

    def __enter__(self) -> "Proxy":
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
