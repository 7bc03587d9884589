"""The loads that most users have, beside Apache Kafka and like with like, in one run of at most 20 minutes.

    sudo tests/bench/peers/run summary --binary NEW/purlin --baseline OLD/purlin

These are rows of `loads`, with short trials. The time that the trials leave is shared among the warm-ups of the JVMs. If
the machine is too slow for that, rows get fewer turns, and the output says so. Building Purlin comes before the limit.
"""

from .. import options
from ..session import Session
from ..traffic import plan
from ..traffic.systems import Group

#: The last turn and the removal of the clusters must also fit into the limit.
CLEAN_UP_S = 20
_LIKE = Group.OWN | Group.KAFKA | Group.LIKE_WITH_LIKE
ROWS = {
    **dict.fromkeys(("java", "java-one"), _LIKE | Group.OUTSIDE),
    **dict.fromkeys(("single", "java-read", "tls-read"), Group.OWN | Group.KAFKA),
    **dict.fromkeys(("zstd", "producers", "consumers", "cold", "tls", "java-rf3"), _LIKE),
    # On a simulated disk, Kafka would need another JVM and its warm-up.
    **dict.fromkeys(("cloud", "slow-disk"), Group.OWN),
}


def run(session: Session) -> None:
    plan.Plan(session, {name: ROWS[name] for name in session.given.only}, 60 * session.given.minutes - CLEAN_UP_S).run()


COMMAND = options.Command(
    {"summary": run},
    [
        *plan.OPTIONS,
        options.only(ROWS, ROWS),
        options.whole("--minutes", 20, "the limit of the whole run"),
        options.time(1.5),
        options.seconds("--warm-up", 0.5, "the load before each trial"),
        options.whole("--backlog-mb", 300, "the size of a backlog"),
        options.whole("--cloud-mb", 600, "what a trial writes to the cloud volume, which is held in memory"),
    ],
    smoke=["--no-peer --only cold,tls-read --repeat 1 --time 0.1 --warm-up 0 --backlog-mb 2"],
)
