"""The rows of `loads` and `summary`: keyed 1 KiB records with acks=all."""

import dataclasses
import enum
from dataclasses import replace


class Shape(enum.Enum):
    #: Producers write for a time.
    FLOW = enum.auto()
    #: A producer writes a fixed amount, and the time counts until all of it is on the device.
    SUSTAINED = enum.auto()
    #: A consumer reads a backlog that has just been written.
    BACKLOG = enum.auto()
    #: A consumer reads a backlog that has left the page cache, while a producer writes.
    COLD = enum.auto()


@dataclasses.dataclass(frozen=True)
class Row:
    title: str
    partitions: int = 6
    client: str = "franz-go"
    shape: Shape = Shape.FLOW
    #: Records a second, or 0 for as many as the brokers take.
    rate: int = 0
    linger_ms: int = 5
    producers: int = 1
    has_consumer: bool = False
    groups: int = 0
    codec: str = ""
    has_tls: bool = False
    nodes: int = 1
    #: `own`, `journaled`, one of `disks.VOLUMES`, or `one-slow`, which gives only the last node the slow volume.
    disk: str = "own"
    round_trip_ms: int = 0

    @property
    def place(self) -> tuple[int, str, int]:
        """Rows that agree in this share their clusters."""
        return self.nodes, self.disk, self.round_trip_ms

    @property
    def has_latency(self) -> bool:
        """An unthrottled producer's latency is mostly the time in its own queue."""
        return bool(self.rate) or self.producers > 1

    @property
    def flags(self) -> list[str]:
        flags = [f"-partitions={self.partitions}", f"-rate={self.rate}", f"-linger={self.linger_ms}ms",
                 f"-producers={self.producers}", f"-groups={self.groups}", f"-tail={self.has_consumer}"]
        return flags + ([f"-codec={self.codec}"] if self.codec else [])


#: Many small requests make a JVM compile its hot paths much sooner than a light load does.
BRISK = Row("small requests", 30, rate=15_000, linger_ms=0, has_consumer=True)

_JAVA = Row("Java defaults, 6 partitions", client="Java")
_JAVA_READ = replace(_JAVA, title="Java defaults, reading a backlog", shape=Shape.BACKLOG)
_STEADY = Row("5,000 records/s, 300 partitions", 300, rate=5000)
_RF3_BULK = Row("RF 3, a consumer, unthrottled, 12 partitions", 12, nodes=3, has_consumer=True)
_RF3_STEADY = Row("RF 3, a consumer, 10,000 records/s, 100 partitions", 100, rate=10_000, nodes=3, has_consumer=True)
_RF3_SINGLE = Row("RF 3, a consumer, 500 records/s, no linger", rate=500, linger_ms=0, nodes=3, has_consumer=True)

#: In the order in which they run. TLS is last on its clusters, because it makes a JVM compile its network code again.
ROWS = {
    "java": _JAVA,
    "java-one": replace(_JAVA, title="Java defaults, 1 partition", partitions=1),
    "zstd": replace(_JAVA, title="Java with zstd, JSON values, 6 partitions", codec="zstd"),
    "librdkafka": Row("librdkafka defaults, 6 partitions", client="librdkafka"),
    "bulk": Row("Unthrottled, 6 partitions"),
    "many": Row("Unthrottled, 1,000 partitions", 1000),
    "producers": Row("500 producers, each with one record in flight", producers=500, linger_ms=0),
    "single": Row("1,000 records/s, no linger", rate=1000, linger_ms=0),
    "steady": _STEADY,
    "consumers": Row("Ten groups read 10,000 records/s", rate=10_000, groups=10),
    "java-read": _JAVA_READ,
    "cold": Row("A cold backlog is read beside 5,000 records/s", rate=5000, shape=Shape.COLD),
    "tls": replace(_JAVA, title="Java defaults with TLS, 6 partitions", has_tls=True),
    "tls-read": replace(_JAVA_READ, title="Java defaults with TLS, reading a backlog", has_tls=True),
    "cloud": replace(_JAVA, title=f"Cloud volume, {_JAVA.title}", shape=Shape.SUSTAINED, disk="cloud"),
    "journal": replace(_STEADY, title=f"Journaled ext4, {_STEADY.title}", disk="journaled"),
    "slow-disk": replace(_STEADY, title=f"2 ms syncs, {_STEADY.title}", disk="slow"),
    "java-rf3": replace(_JAVA, title=f"RF 3, {_JAVA.title}", nodes=3),
    "rf3-bulk": _RF3_BULK,
    "rf3-steady": _RF3_STEADY,
    "rf3-single": _RF3_SINGLE,
    "rf3-quiet": replace(_RF3_SINGLE, title="RF 3, a consumer, 100 records/s, no linger", rate=100),
    "rf3-wide": replace(_RF3_STEADY, title="RF 3, a consumer, 10,000 records/s, 30,000 partitions", partitions=30_000),
    "slow-follower": replace(_RF3_STEADY, title=f"One node with 2 ms syncs, {_RF3_STEADY.title}", disk="one-slow"),
    "far-bulk": replace(_RF3_BULK, title=f"2 ms between nodes, {_RF3_BULK.title}", round_trip_ms=2),
    "far-single": replace(_RF3_SINGLE, title=f"2 ms between nodes, {_RF3_SINGLE.title}", round_trip_ms=2),
    "distant-bulk": replace(_RF3_BULK, title=f"30 ms between nodes, {_RF3_BULK.title}", round_trip_ms=30),
    "distant-steady": replace(_RF3_STEADY, title=f"30 ms between nodes, {_RF3_STEADY.title}", round_trip_ms=30),
}
