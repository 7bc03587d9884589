"""Writes and reads of keyed 1 KiB records, beside Apache Kafka; about 90 minutes for all rows.

    tests/bench/peers/run loads --only java,tls --like-with-like
    tests/bench/peers/run loads --binary NEW/purlin --baseline OLD/purlin --no-peer --only single,rf3-single

Costs are summed over all nodes. A request is one Produce request, or one Fetch request where a row only reads. With a
codec, MB are uncompressed. System calls come from one more trial, and need perf and root. The rows cloud, journal,
slow-disk and slow-follower need root too. Each trial of Purlin with three nodes has a new cluster, and fails if it sees an election.

"""

from .. import options
from ..session import Session
from ..traffic import plan
from ..traffic.rows import ROWS
from ..traffic.systems import Group

__doc__ = (__doc__ or "") + "\n".join(f"  {name:16}{row.title}" for name, row in ROWS.items())


def run(session: Session) -> None:
    groups = Group.OWN | Group.KAFKA | Group.OUTSIDE
    if session.given.like_with_like:
        groups |= Group.LIKE_WITH_LIKE
    plan.Plan(session, dict.fromkeys(session.given.only, groups)).run()


COMMAND = options.Command(
    {"loads": run},
    [
        *plan.OPTIONS,
        options.only(ROWS, ROWS),
        options.switch("--like-with-like", "also measure Kafka with flush.messages=1, and Purlin with write.caching"),
        options.time(5),
        options.seconds("--warm-up", 1, "the load before each trial"),
        options.whole("--backlog-mb", 600, "the size of a backlog"),
        options.whole("--cloud-mb", 1000, "what a trial writes to the cloud volume, which is held in memory"),
    ],
    smoke=["--no-peer --only producers,consumers,far-single --repeat 1 --time 0.1 --warm-up 0 --backlog-mb 2 --no-system-calls"],
    not_smoked="librdkafka needs a compiler and headers, and the simulated disks need root",
)
