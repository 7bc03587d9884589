"""The unit under a real systemd. Each machine is a container with this machine's /usr, but without procps."""

import itertools
import shlex
import subprocess

import pytest
from box import BOX, CURRENT, OPEN_FILES, Load, attempt, manual, sh, succeeds, write
from purlin_cluster import eventually

short = pytest.mark.short
NUMBERS = itertools.count(1)


class Machine:
    """It has an address on a bridge of the box, and its files outlast a reboot."""

    def __init__(self, name):
        self.name, self.number = name, next(NUMBERS)
        self.root = BOX / f"machine-{self.number}"
        sh(f"""
            mkdir -p {self.root}/{{usr,etc/systemd/system,etc/default,var,upper,work}}
            cd {self.root}
            mount -t overlay -o lowerdir=/usr,upperdir=upper,workdir=work overlay usr
            for link in bin sbin lib lib64; do ln -s usr/$link; done
            rm -f usr/bin/kill
            cp /etc/{{passwd,group,nsswitch.conf,os-release}} etc
            printf '%032x\\n' {self.number} >etc/machine-id
            touch usr/bin/purlin
            mount --bind {CURRENT}/purlin usr/bin/purlin
            install -m 644 {CURRENT}/deploy/purlin.service etc/systemd/system/
            install -m 600 {CURRENT}/deploy/purlin.env etc/default/purlin
            ip link show lan || (ip link add lan up type bridge && ip address add 10.1.0.254/24 dev lan)
            ip netns add m{self.number}
            ip link add v{self.number} up master lan type veth peer name eth0 netns m{self.number}
            ip -n m{self.number} address add 10.1.0.{self.number}/24 dev eth0
            ip -n m{self.number} link set eth0 up
            ip -n m{self.number} link set lo up
            sed -i '/ {name}$/d' /etc/hosts
            echo '10.1.0.{self.number} {name}' >>/etc/hosts
        """)
        # The unit's own values are beyond what this process may grant.
        write(self.root / "etc/systemd/system/purlin.service.d/limits.conf", f"[Service]\nLimitNOFILE={OPEN_FILES}\nOOMScoreAdjust=\n")

    def boot(self):
        sh(f"cp /etc/hosts {self.root}/etc")
        words = f"""systemd-nspawn --quiet --boot --register=no --keep-unit --console=passive --resolv-conf=off --timezone=off --link-journal=no
            --machine=m{self.number} --hostname={self.name} --network-namespace-path=/run/netns/m{self.number} --directory={self.root}
            systemd.unit=multi-user.target"""
        # Each systemd needs a cgroup of its own.
        move = """for root in /sys/fs/cgroup /sys/fs/cgroup/{systemd,unified}; do
            if [[ -e $root/cgroup.procs ]]; then mkdir $root/m$$; echo $$ >$root/m$$/cgroup.procs; fi
        done"""
        self.process = subprocess.Popen(["bash", "-c", f"{move}; exec {' '.join(words.split())}"], stdin=subprocess.DEVNULL)
        pid = eventually(lambda: attempt(f"pgrep --parent {self.process.pid} --exact systemd").stdout.strip(), "systemd")
        write(BOX / f"bin/on-{self.name}", f'#!/bin/sh\nexec nsenter --all --target {pid} env -i PATH=/usr/bin:/usr/sbin sh -c "$*"\n', 0o755)
        eventually(lambda: self.attempt("systemctl is-system-running").stdout.strip() in ("running", "degraded"), "the end of the boot")
        return self

    def shut_down(self):
        self.process.terminate()
        self.process.wait(120)

    def attempt(self, command):
        return attempt(f"on-{self.name} {shlex.quote(command)}")

    def sh(self, command):
        return sh(f"on-{self.name} {shlex.quote(command)}")

    def journal(self):
        return self.attempt("journalctl --unit purlin --output cat").stdout

    def configure(self, options):
        write(self.root / "etc/default/purlin", f"FIRST_START=init\nOPTIONS=--kafka 0.0.0.0:9092 --advertise {self.name}:9092 {options}\n")


@pytest.fixture
def machines():
    made = []

    def make(*names):
        made.extend(map(Machine, names))
        return made

    write(BOX / "bin/ssh", '#!/bin/sh\nmachine=${1#root@}\nshift\nexec "on-$machine" "$@"\n', 0o755)
    yield make
    for machine in made:
        print(machine.journal()[-4000:])
        machine.shut_down()


@short
def test_systemctl_fails_or_returns_once_the_settings_are_accepted(machines):
    [machine] = machines("node1")
    settings = write(machine.root / "etc/purlin.toml", "log.retention.hours = 48\n")
    machine.configure("--config /etc/purlin.toml")
    machine.boot().sh("systemctl start purlin")
    sh("exec 3<>/dev/tcp/node1/9092")
    with Load("node1:9092", "orders"):
        settings.write_text("log.retention.hours = 72\n")
        machine.sh("systemctl reload purlin")
        succeeds("purlin cluster config get log.retention.hours -b node1:9092 | grep 72")
        settings.write_text("log.retenton.hours = 96\n")
        assert machine.attempt("systemctl reload purlin").returncode != 0
        assert machine.sh("systemctl is-active purlin") == "active"
        assert machine.attempt("systemctl restart purlin").returncode != 0
        eventually(lambda: "did you mean 'log.retention.hours'" in machine.journal())
        settings.write_text("log.retention.hours = 96\n")
        machine.sh("systemctl restart purlin")


@short
def test_the_unit_comes_up_when_its_address_arrives_late(machines):
    [machine] = machines("node1")
    machine.configure("--rpc 10.1.0.200:9192")
    assert machine.boot().attempt("systemctl start purlin").returncode != 0
    # By default, systemd gives up after five starts.
    eventually(lambda: machine.journal().count("cannot listen on") > 5 or "repeated too quickly" in machine.journal())
    sh(f"ip -n m{machine.number} address add 10.1.0.200/24 dev eth0")
    succeeds("purlin node list -b node1:9092")


def test_a_misspelled_flag_fails_the_restart(machines):
    [machine] = machines("node1")
    machine.boot().sh("systemctl start purlin")
    machine.configure("--set num.partitons=3")
    assert machine.attempt("systemctl restart purlin").returncode != 0


@short
def test_the_unit_does_not_start_without_its_disk(machines):
    [machine] = machines("node1")
    machine.configure("")
    # A container has no block devices, so an overlay stands in for the disk. Its directories are missing at first.
    write(machine.root / "etc/fstab", "overlay /var/lib/private/purlin overlay lowerdir=/disk/lower,upperdir=/disk/data,workdir=/disk/work,nofail 0 0\n")
    machine.boot()
    assert machine.attempt("systemctl start purlin").returncode != 0
    assert not (machine.root / "var/lib/private/purlin/meta.properties").exists()
    machine.sh("mkdir -p /disk/lower /disk/data /disk/work && systemctl enable --now purlin")
    with Load("node1:9092", "orders"):
        assert (machine.root / "disk/data/meta.properties").exists()
        machine.shut_down()
        machine.boot()


def test_the_manuals_three_machines_survive_restarts_and_a_lost_disk(machines):
    page, nodes = "operating/INSTALL.md", machines("node1", "node2", "node3")
    for machine in nodes:
        machine.boot()
    for words in ("SECRET=$(openssl", "systemctl enable --now purlin", "> main-ca.pem"):
        sh(manual(page, words))
    sh("purlin context add main --command-config main.properties --use")
    healthy = "purlin cluster health --until-healthy --interval 0.2"
    succeeds("purlin node list | grep -c voter | grep 3")
    sh("purlin topic create orders -p 6 -r 3")
    login = dict(line.split("=", 1) for line in (CURRENT / "main.properties").read_text().splitlines() if not line.startswith("#"))
    with Load(login["bootstrap.servers"], "orders", login):
        for machine in nodes:
            machine.sh("systemctl restart purlin")
            sh(healthy)
        nodes[1].sh("systemctl stop purlin && find /var/lib/purlin/ -mindepth 1 -delete && systemctl start purlin")
        sh(healthy)
        for machine in nodes:
            machine.sh("systemctl stop purlin")
        # The start does not wait for the quorum.
        nodes[0].sh("systemctl start purlin")
        assert attempt("curl --insecure --silent --fail https://node1:9644/readyz").returncode != 0
        for machine in nodes[1:]:
            machine.sh("systemctl start purlin")
