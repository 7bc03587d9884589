"""The image under Podman. Compose services are started with `podman run`."""

import json
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml
from box import BOX, CURRENT, PREVIOUS, Load, attempt, build_image, manual, sh, succeeds, write
from purlin_cluster import eventually

PAGE = "operating/CONTAINERS.md"
short = pytest.mark.short


@pytest.fixture(autouse=True)
def podman():
    build_image(CURRENT, "purlin")
    yield
    for name in sh("podman ps --all --format '{{.Names}}'").split():
        print(f"-- {name}\n{log(name)[-4000:]}")
    sh("podman rm --all --force --time 0; podman volume rm --all")


def log(name):
    return sh(f"podman logs {name} 2>&1")


def await_ready(name, count=1):
    def is_ready():
        is_running = sh(f"podman inspect --format '{{{{.State.Running}}}}' {name}") == "true"
        found = sum(line.startswith("ready ") for line in log(name).splitlines()) >= count
        if not (found or is_running):
            pytest.fail(f"{name} has ended")
        return found

    eventually(is_ready, f"the ready line of {name}")


def start(words, name="broker"):
    sh(f"podman run -d --name {name} {words}")
    await_ready(name)


def inside(command, name="broker"):
    return json.loads(sh(f"podman exec {name} purlin {command} -o json"))


def round_trip(bootstrap):
    with Load(bootstrap, "orders") as load:
        return load


class Project:
    def __init__(self, text, **variables):
        self.services, self.variables = yaml.safe_load(text)["services"], variables
        self.first = next(iter(self.services))
        self.bootstrap = ",".join(f"localhost:{str(service['ports'][0]).split(':')[-2]}" for service in self.services.values())
        sh("podman network exists project || podman network create project")

    def run(self, name):
        service = self.services[name]
        words = [word for port in service["ports"] for word in ("-p", str(port))]
        words += [word for volume in service.get("volumes", []) for word in ("-v", volume)]
        words += [word for pair in (service["environment"] | self.variables).items() for word in ("-e", "%s=%s" % pair)]
        sh(f"podman run -d --name {name} --network project {shlex.join(words)} purlin {service.get('command', '')}")

    def up(self, *names):
        """Starts the first service last, because it is the one that the others wait for."""
        for name in reversed(names or list(self.services)):
            self.run(name)
        for name in names or self.services:
            await_ready(name)

    def await_healthy(self):
        sh(f"podman exec {self.first} purlin cluster health --until-healthy --interval 0.2", seconds=90)


def kafka_project(name, **variables):
    return Project((Path(__file__).parent / f"compose/{name}.yaml").read_text(), **variables)


@short
def test_the_manuals_node_keeps_its_records_across_a_new_container():
    sh(manual(PAGE, "-v purlin:/var/lib/purlin purlin\n"))
    await_ready("broker")
    with Load("localhost:9092", "orders"):
        sh("podman healthcheck run broker; podman stop broker")
        assert sh("podman inspect --format '{{.State.ExitCode}}' broker") == "0"
        sh("podman rm broker")
        sh(manual(PAGE, "-v purlin:/var/lib/purlin purlin\n"))


@short
def test_flags_need_no_command_and_one_that_overrides_a_variable_is_logged():
    sh(manual(PAGE, "--advertise localhost:19092").replace("docker run", "docker run -e PURLIN_ADVERTISE=other:1"))
    await_ready("broker")
    round_trip("localhost:19092")
    assert "--advertise overrides variable PURLIN_ADVERTISE" in log("broker")


@short
def test_any_user_of_group_0_can_write_the_volume():
    start("--user 1000:0 -p 9092:9092 purlin")
    round_trip("localhost:9092")


@pytest.mark.parametrize("variables", [
    "-p 19092:9092 -e PURLIN_ADVERTISED_LISTENERS=PLAINTEXT://localhost:19092",
    "-p 19092:9092 -e PURLIN_LISTENERS=INTERNAL://:29092,HOST://:9092 -e PURLIN_LISTENER_SECURITY_PROTOCOL_MAP=INTERNAL:PLAINTEXT,HOST:PLAINTEXT"
    " -e PURLIN_ADVERTISED_LISTENERS=INTERNAL://localhost:29092,HOST://localhost:19092",
], ids=["advertised", "listeners"])
def test_variables_outrank_the_images_defaults(variables):
    start(f"{variables} purlin")
    assert json.loads(sh("purlin node list -b localhost:19092 -o json"))[0]["address"] == "localhost:19092"
    round_trip("localhost:19092")
    sh("podman healthcheck run broker")


def test_a_secure_node_is_healthy():
    start("purlin --secure")
    sh("podman healthcheck run broker")


@short
def test_sigterm_stops_a_joining_node_that_is_process_1():
    sh("podman run -d --name broker purlin node join --seed 127.0.0.1:1 --data-dir /var/lib/purlin")
    eventually(lambda: "does not let this node in yet" in log("broker"))
    assert attempt("podman healthcheck run broker").returncode == 1
    sh("podman stop --time 10 broker")
    assert sh("podman inspect --format '{{.State.ExitCode}}' broker") == "143"


@pytest.mark.parametrize("name", [
    "apache-1", "apache-3", "bitnami-1", "bitnami-3", "confluent-1", pytest.param("confluent-3", marks=short),
])
def test_only_the_image_of_a_kafka_service_changes(name):
    count = int(name[-1])
    project = kafka_project(name, KAFKA_CREATE_TOPICS=f"orders:6:{count},users:1:1:compact")
    project.up()
    succeeds(f"podman exec {project.first} purlin topic describe orders")
    project.await_healthy()
    ids = [next(value for key, value in service["environment"].items() if key.endswith(("NODE_ID", "BROKER_ID"))) for service in project.services.values()]
    assert [row["node"] for row in inside("node list", project.first)] == ids
    assert "compact" in sh(f"purlin topic describe users -b {project.bootstrap}")
    with Load(project.bootstrap, "orders") as load:
        for service, settings in project.services.items():
            sh(f"podman healthcheck run {service}")
            # A new container has only the volumes that the file names.
            if "volumes" in settings:
                sh(f"podman stop {service}; podman rm --volumes {service}")
                project.up(service)
            else:
                sh(f"podman restart {service}")
                await_ready(service, 2)
            project.await_healthy()
            load.advances()
    assert {partition for partition, _, _ in load.acknowledged} == set(range(6))
    assert "ignoring Kafka's variables that do not apply" in log(project.first) or name == "bitnami-1"
    if name == "confluent-3":
        assert inside("cluster config get min.insync.replicas", project.first)[0]["source"] != "default"


def test_a_kafka_service_that_loses_its_volume_takes_its_old_place_under_a_new_id():
    project = kafka_project("confluent-3", KAFKA_CREATE_TOPICS="orders:6:3")
    project.up()
    succeeds("podman exec kafka1 purlin topic describe orders")
    project.await_healthy()
    with Load(project.bootstrap, "orders"):
        sh("podman rm --force kafka1; podman volume rm data1")
        project.up("kafka1")
        project.await_healthy()
        sh("podman restart kafka1")
        await_ready("kafka1", 2)
        project.await_healthy()
        # Now it starts before the others, and must not create a second cluster.
        sh("podman stop --all; podman rm kafka1; podman volume rm data1")
        project.run("kafka1")
        eventually(lambda: "waiting for a majority of the seeds" in log("kafka1"))
        sh("sleep 3; podman start kafka2 kafka3")
        await_ready("kafka1")
        project.await_healthy()
    assert [(row["node"], row["role"]) for row in inside("node list", "kafka1") if row["replicas"]] == [(2, "voter"), (3, "voter"), (5, "voter")]


@short
def test_a_new_node_takes_kafkas_volume_and_settings_file():
    file = write(BOX / "server.properties", "process.roles=broker,controller\nlog.retention.ms=-1\n", 0o644)
    words = f"-p 9092:9092 -v data:/bitnami/kafka/data -v {file}:/mnt/shared/config/server.properties purlin"
    start(words)
    with Load("localhost:9092", "orders"):
        sh("podman stop broker; podman rm --volumes broker")
        start(words)
    assert inside("cluster config get log.retention.ms")[0]["value"] == "-1"


@pytest.mark.parametrize("path", ["/bitnami/kafka", "/kafka", "/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"])
def test_a_new_volume_at_a_place_of_kafkas_images_is_writable_and_used(path):
    start(f"-v data:{path} purlin")
    assert f"{path}/purlin" in log("broker")


@short
def test_a_volume_that_a_new_node_cannot_use_stops_the_start():
    kafka = write(BOX / "kafka/meta.properties", "version=1\n").parent
    kafka.chmod(0o777)
    sh(f"install -d -m 755 {BOX}/of-root")
    for volume, cause in [(f"{kafka}:/var/lib/kafka/data", "holds Kafka's files"), (f"{BOX}/of-root:/var/lib/kafka/data", "is not writable"),
                          ("data:/srv/kafka-data", "PURLIN_DATA_DIR=/srv/kafka-data/purlin")]:
        done = attempt(f"podman run --rm -v {volume} purlin", seconds=30)
        assert done.returncode == 2 and cause in done.stderr, done
    start(f"-v {kafka}:/var/lib/kafka/data -v own:/var/lib/purlin purlin")
    assert [path.name for path in kafka.iterdir()] == ["meta.properties"]


@short
def test_an_unsupported_security_setting_stops_the_start():
    done = attempt("podman run --rm -e KAFKA_SSL_KEYSTORE_PASSWORD=hunter2 purlin", seconds=30)
    assert done.returncode == 2 and "KAFKA_SSL_KEYSTORE_PASSWORD" in done.stderr and "hunter2" not in done.stderr, done


def test_a_node_of_the_previous_image_keeps_its_records_under_variables_that_it_ignored():
    words = "-p 9092:9092 -v old:/var/lib/purlin -e KAFKA_LOG_RETENTION_MS=1 -e PURLIN_DATA_DIR=/tmp/other -e PURLIN_LOG_RETENTION_CHECK_INTERVAL_MS=100"
    start(f"{words} {build_image(PREVIOUS, 'previous')}")
    with Load("localhost:9092", "orders"):
        sh("podman stop broker; podman rm broker")
        start(f"{words} purlin")
    assert inside("cluster config get log.retention.ms")[0]["source"] == "default"


def test_the_shipped_compose_services_survive_a_rolling_restart():
    project = Project((CURRENT / "deploy/compose.yaml").read_text())
    project.up()
    project.await_healthy()
    sh("purlin topic create orders -p 12 -r 3 --bootstrap 127.0.0.1:19092")
    with Load(project.bootstrap, "orders"):
        for name in project.services:
            sh(f"podman stop {name}; podman rm {name}")
            project.up(name)
            project.await_healthy()


@short
def test_dev_works_behind_published_ports():
    sh(manual("using/APP_TESTING.md", "purlin dev -n 1 --topic orders:3\n"))
    await_ready("broker")
    round_trip("localhost:9092")
    sh("curl --fail --silent localhost:8081/subjects")


def test_three_dev_nodes_work_behind_published_ports():
    start("-p 9092-9094:9092-9094 purlin dev --topic orders:6")
    round_trip("localhost:9092")


def test_a_port_that_the_runtime_chooses_is_advertised_after_the_start():
    first, second = manual("using/APP_TESTING.md", "docker port broker").splitlines()
    sh(first)
    await_ready("broker")
    sh(second)
    round_trip(sh("podman port broker 9092"))


def test_the_manuals_recipe_for_testcontainers(monkeypatch):
    with subprocess.Popen(["podman", "system", "service", "--time", "0", "unix:///run/docker.sock"]) as service:
        try:
            eventually(Path("/run/docker.sock").exists)
            monkeypatch.setenv("DOCKER_HOST", "unix:///run/docker.sock")
            # Its helper's image would have to be pulled.
            monkeypatch.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")
            monkeypatch.setenv("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
            recipe = {}
            exec(manual("using/APP_TESTING.md", "DockerContainer("), recipe)
            round_trip(recipe["bootstrap"])
        finally:
            service.terminate()
