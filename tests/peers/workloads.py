"""The workloads of `tests/peers/survey`. A row is one use of `purlin bench`, the same against every broker."""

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
#: What else befalls a leader there: it is told to end, or stands still.
STOPS = ("SIGTERM", "SIGSTOP")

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
          # The p99.9 takes more than a few records.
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
