"""What is measured, and what was hoped for.

A row is one use of `purlin bench`, the same against every broker: same client, same settings. The letters are
those of docs/PERFORMANCE.md.
"""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Row:
    """One measurement."""

    name: str
    what: str
    #: Nodes of the cluster; topics have as many replicas.
    nodes: int
    #: Words for `purlin bench`.
    words: str
    #: Which settings of a broker the topic gets: none, those that sync, those that do not.
    policy: str = "default"
    #: How many times as long as others it is measured.
    length: int = 1

    @property
    def has_backlog(self):
        """Whether it ends when a backlog is read, not after a time."""
        return "--backlog" in self.words

    def policy_of(self, broker):
        """What happens there before an acknowledgement."""
        return "none (acks=1)" if "--acks 1" in self.words else broker.policies[self.policy]

    def flags(self, broker):
        """Words for `purlin bench` against this kind of broker."""
        settings = {"synced": broker.synced, "unsynced": broker.unsynced}.get(self.policy, {})
        words = self.words.split() + ["-r", str(self.nodes)]
        if self.nodes > 2:
            words += ["-c", "min.insync.replicas=2"]
        for key, value in settings.items():
            words += ["-c", f"{key}={value}"]
        return words


LARGE = "--batch-bytes 1000000 --linger 5"
STEADY = "--linger 0 -p 6"
CATCH_UP = "-p 6 --batch-bytes 1000000 --rate 5000 --backlog {backlog}"
CODECS = ("none", "lz4", "zstd", "snappy", "gzip")

#: Kinds of nodes that are killed in W9.
FAILOVERS = (("leader", "a leader"), ("controller", "the controller"), ("both", "a controller that leads"))
#: What else befalls a leader there, without a goal: it is told to end, or stands still.
STOPS = ("SIGTERM", "SIGSTOP")
#: The gap of 19 in 20 of them, whatever others do.
GAP_MS_MAX = 1_000

ROWS = [
    Row("W1", "1 KiB, 1 partition", 1, f"{LARGE} -p 1"),
    Row("W1 unsynced", "the same, no fsync before acks", 1, f"{LARGE} -p 1", "unsynced"),
    # Here, since it is compared with the one above.
    Row("W8", "W1, fsync before acks", 1, f"{LARGE} -p 1", "synced"),
    Row("W2", "100 B, 6 partitions, 3 producers, 3 consumers", 3,
        "-s 100 -p 6 --producers 3 --consumers 3 --linger 5 --batch-bytes 16384"),
    Row("W3", "1 KiB, 100 partitions, 4 producers, 4 consumers", 3,
        "-p 100 --producers 4 --consumers 4 --linger 1 --batch-bytes 131072"),
    Row("W3 half", "the same, at half of that broker's throughput", 3,
        "-p 100 --producers 4 --consumers 4 --linger 1 --batch-bytes 131072 --rate {half}"),
    *(Row(f"W4 {rate}/s x{nodes}", f"1 KiB, {rate} records a second, linger 0", nodes, f"{STEADY} --rate {rate}",
          # The slowest thousandth has a goal there, and takes more than a few records.
          length=3 if (rate, nodes) == (1000, 3) else 1)
      for nodes in (1, 3) for rate in (1000, 5000, 20000)),
    *(Row(f"W5 {groups}", f"100 KiB, acks=1, read by {groups} group(s)", 1,
          f"-s 102400 -p 6 --acks 1 --batch-bytes 1000000 --groups {groups}") for groups in (1, 4)),
    Row("W6", "catching up, with 5,000 records a second going on", 1, CATCH_UP),
    Row("W6 cold", "the same, with nothing in the page cache", 1, CATCH_UP + " --cold {folder}"),
    *(Row(f"W7 {codec}", f"1 KiB, half of it random, {codec}", 1, f"{LARGE} -p 6 -z {codec}") for codec in CODECS),
    # Packing costs clients so much that brokers have less to do in each second. Here they have the same.
    *(Row(f"W7 {codec} 20000/s", "the same, 20,000 records a second", 1, f"{LARGE} -p 6 -z {codec} --rate 20000")
      for codec in CODECS),
    Row("W8 steady", "1,000 a second, fsync before acks", 1, f"{STEADY} --rate 1000", "synced"),
    # With a whole batch for one partition after the other, only a few logs would ever wait for a sync.
    Row("W8 10", "10 partitions at once, fsync before acks", 1, f"{LARGE} -p 10 --spread", "synced"),
    Row("W8 1000", "1,000 partitions at once, fsync before acks", 1, f"{LARGE} -p 1000 --spread", "synced"),
]


@dataclasses.dataclass(frozen=True)
class Goal:
    """A ratio of two measured numbers: Purlin's to the rival's, unless it says otherwise."""

    row: str
    what: str
    #: Path of the number in an outcome.
    number: str
    #: "<=" or ">=".
    sense: str
    bound: float
    #: The row and the broker to compare with, if they are not the same row and the rival.
    other_row: str | None = None
    other_is_self: bool = False

    def is_met_by(self, ratio):
        """Whether that is good enough."""
        return ratio <= self.bound if self.sense == "<=" else ratio >= self.bound


CPU = "broker_cpu_seconds_per_gb_written"
CPU_READ = "broker_cpu_seconds_per_gb_read"
RATE = "written.records_per_second"
LATENCIES = (("p50", "acknowledged.p50_ms"), ("p99", "acknowledged.p99_ms"), ("p99.9", "acknowledged.p999_ms"))

GOALS = [
    Goal("W1", "broker CPU per GB", CPU, "<=", 0.40),
    Goal("W1 unsynced", "broker CPU per GB", CPU, "<=", 0.30),
    Goal("W2", "records a second", RATE, ">=", 2.0),
    Goal("W2", "broker CPU per GB", CPU, "<=", 0.5),
    Goal("W3", "MB a second", RATE, ">=", 1.5),
    *(Goal("W4 1000/s x3", f"ack latency {name}", number, "<=", 0.5) for name, number in LATENCIES),
    Goal("W5 4", "MB a second read", "read.mb_per_second", ">=", 1.3),
    Goal("W5 4", "broker CPU per GB read", CPU_READ, "<=", 0.6),
    Goal("W6", "MB a second read", "read.mb_per_second", ">=", 1.2),
    Goal("W6", "ack latency p99 of the live producer", "acknowledged.p99_ms", "<=", 0.5),
    *(Goal(f"W7 {codec}", "broker CPU per GB, relative to no codec", CPU, "<=", 1.1, "W7 none", True)
      for codec in CODECS[1:]),
    Goal("W8", "records a second, both with fsync", RATE, ">=", 5.0),
    Goal("W8", "records a second, relative to no fsync", RATE, ">=", 0.8, "W1 unsynced", True),
    Goal("W8 1000", "records a second, relative to 10 partitions", RATE, ">=", 0.5, "W8 10", True),
    *(Goal(f"W9 {kind}", f"longest gap, kill -9 of {whom}", "silence_ms_max", "<=", 0.15) for kind, whom in FAILOVERS),
    Goal("W10", "start to first ack", "first_ack_s", "<=", 0.1),
    Goal("W10", "idle memory", "idle_mb", "<=", 0.06),
    Goal("W10", "memory with 1,000 partitions", "partitions_1000_mb", "<=", 0.15),
    Goal("W10", "memory with 10,000 partitions", "partitions_10000_mb", "<=", 0.15),
    Goal("W10", "time to create 10,000 partitions", "create_10000_s", "<=", 0.5),
    Goal("W10 restart", "start after kill -9, with a log", "restart_s", "<=", 0.3),
]
