"""What ACLs, metrics and the replica audit cost in throughput, and how exact quotas are; about fifteen minutes.

  acls      One node has no authoriser, and the other checks every request against its ACLs. Fails if that costs 5 %.
  quotas    Loads that exceed a byte quota. Fails if the admitted rate is off by over 10 %.
  metrics   One node records everything and is scraped every second. The other has no detailed metrics, and no scrapes.
  audit     Two clusters of three nodes each get half of the CPUs, and are saturated at the same time, so that noise hits
            both. One audits its backlog without a pause, and they swap roles after each trial. The audit runs --boost
            times as fast as by default, and its cost is scaled down by the bytes that it read. Fails if that is 3 %.

Topics set write.caching, so that the disk does not hide the cost.
"""

import concurrent.futures
import contextlib
import functools
import json
import math
import os
import statistics
import subprocess
import time

from purlin_cluster import Process

from .. import options
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..report import Outcome, Results
from ..session import Session

ACL_RATIO_MIN, QUOTA_DEVIATION_MAX, AUDIT_COST_MAX = 0.95, 0.10, 0.03
NAMES_PER_COMMAND = 500
#: The cluster resource has no ACLs, which lets the anonymous client add the others.
AUTHORIZER = {"authorizer.class.name": "standard", "allow.everyone.if.no.acl.found": "true"}
AUDIT_RATE, AUDIT_RATE_DEFAULT = "purlin.audit.bytes.per.second", 4 << 20
AUDITED_RECORD_BYTES = 200


def throughput(session: Session, cluster: Purlin, partitions: int, words: str, is_scraped: bool = False) -> Outcome:
    def scrape(bench: Process) -> None:
        while is_scraped and bench.poll() is None:
            cluster.metric("purlin_metadata_voters")
            with contextlib.suppress(subprocess.TimeoutExpired):
                bench.wait(1)

    with cluster.topic(session.name("acl-measured"), partitions, "write.caching=true") as topic:
        outcome = session.bench(cluster, f"{topic} {words} {timing(session)}", scrape)
    session.settle(cluster)
    return {"records/s": outcome["written"]["records_per_second"]}


def timing(session: Session, factor: int = 1) -> str:
    return f"--time {factor * session.given.seconds} --warm-up {0 if session.given.smoke else 1}"


def add_acls(cluster: Purlin, count: int) -> None:
    """Adds a third each: other topics, prefixes that sort next to the measured topics, and other users of those topics."""

    def add(flag: str, names: list[str], words: str) -> None:
        for first in range(0, len(names), NAMES_PER_COMMAND):
            cluster.run("acl", "add", *words.split(), *(word for name in names[first:first + NAMES_PER_COMMAND] for word in (flag, name)))

    third = count // 3
    add("-t", ["acl-"], "-u ANONYMOUS --operation all --prefix")
    add("-t", [f"acl-{n}-other" for n in range(third)], "-u ANONYMOUS --operation read --deny")
    add("-t", [f"acl-{n}." for n in range(third)], "-u ANONYMOUS --operation write --deny --prefix")
    add("-u", [f"user-{n}" for n in range(count - 2 * third - 1)], "-t acl- --operation write --prefix")
    stored = len(json.loads(cluster.run("acl", "list", "-o", "json")))
    if stored != count or cluster.attempt("produce", "acl-0.denied") is not None:
        raise RuntimeError(f"{stored} of {count} ACLs are stored, or they are not enforced")


def median_ratio(results: Results) -> float:
    above, below = results.values()
    return statistics.median(one["records/s"] / max(other["records/s"], 1) for one, other in zip(above, below))


def acls(session: Session) -> None:
    checking = session.start(Purlin, Setup(settings=AUTHORIZER))
    clusters = {f"{session.given.acls:,} ACLs": checking, "no authoriser": session.start(Purlin)}
    add_acls(checking, session.given.acls)
    # Small batches show what each request costs.
    for name, partitions, words in (("1 MB batches", 1, "--batch-bytes 1000000"), ("16 KiB batches", 6, "-s 100 --producers 3 --batch-bytes 16384")):
        trials = {title: functools.partial(throughput, session, cluster, partitions, words) for title, cluster in clusters.items()}
        ratio = median_ratio(session.compare(f"ACLs, {name}", trials, warm=False))
        session.require(ratio >= ACL_RATIO_MIN, f"with {name}, ACLs leave {ratio:.2f} of the throughput")


def quotas(session: Session) -> None:
    quota = session.given.quota
    seconds = session.given.quota_seconds
    cluster = session.start(Purlin)
    outcomes = {}
    for clients in (1, 4):
        for side, flow, words in (
            ("producer", "written", f"-p 3 --groups 0 --producers {clients} --time {seconds} --warm-up {seconds // 15}"),
            ("consumer", "read", f"-p 4 --backlog {quota * seconds} --consumers {clients} --time {3 * seconds}"),
        ):
            cluster.run("quota", "set", "--default-user", f"{side}_byte_rate={quota}")
            rate = session.bench(cluster, words)[flow]["mb_per_second"]
            cluster.run("quota", "remove", "--default-user")
            outcomes[f"{clients} {side}(s)"] = {"MB/s": rate, "share of the quota": rate * 1e6 / quota}
            session.require(abs(rate * 1e6 / quota - 1) <= QUOTA_DEVIATION_MAX, f"{clients} {side}(s) got {rate:.1f} MB/s")
    session.report.figures(f"A quota of {quota / 1e6:g} MB/s", outcomes)


def metrics(session: Session) -> None:
    detailed = session.start(Purlin)
    plain = session.start(Purlin, Setup(settings={"purlin.metrics.detail.enable": "false"}))
    # Metrics are recorded for each request and batch, so small ones cost most.
    for name, words in (("64 KiB batches", ""), ("1 KiB batches", "-s 100 --producers 3 --batch-bytes 1024")):
        trials = {"scraped": functools.partial(throughput, session, detailed, 6, words, is_scraped=True),
                  "no details": functools.partial(throughput, session, plain, 6, words)}
        session.compare(f"Metrics, {name}", trials, warm=False)
    if [bool(cluster.metric('purlin_request_duration_seconds_count{api="Produce"')) for cluster in (detailed, plain)] != [True, False]:
        raise RuntimeError("purlin.metrics.detail.enable had no effect")


def audited(session: Session, cluster: Purlin, boost: int, factor: int = 1) -> tuple[float, float]:
    """Returns the records written per second, and the bytes per second that a node read for the audit."""
    cluster.run("cluster", "config", "set", f"{AUDIT_RATE}={boost * AUDIT_RATE_DEFAULT}")
    # A node notices the setting within a second.
    session.rest(1.5)
    before = cluster.metric("purlin_audit_bytes_total")
    began = time.monotonic()
    # Small records load the CPU, and leave the shared disk idle.
    outcome = session.bench(cluster, f"-p 6 -r 3 -c write.caching=true --size 24 {timing(session, factor)}")
    rate = (cluster.metric("purlin_audit_bytes_total") - before) / (time.monotonic() - began)
    session.require((rate > 0) == (boost > 0), f"{AUDIT_RATE} had no effect")
    return max(outcome["written"]["records_per_second"], 1), max(rate, 1)


def audit_cost(session: Session, clusters: list[Purlin], policy: str) -> Outcome:
    given = session.given
    backlog = "".join(f"{n}:{n:0{AUDITED_RECORD_BYTES}}\n" for n in range(given.audit_mb * 1_000_000 // AUDITED_RECORD_BYTES))
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(2) as pool:
        for cluster in clusters:
            cluster.run("produce", stack.enter_context(cluster.topic(policy, 3, f"cleanup.policy={policy}")), "-K:", input=backlog)
        usual = statistics.mean(rate for _, rate in pool.map(lambda cluster: audited(session, cluster, 1, 2), clusters))
        trials = [list(pool.map(functools.partial(audited, session), order, (given.boost, 0)))
                  for _ in range(given.repeat) for order in (clusters, clusters[::-1])]
    logs = [math.log(on[0] / off[0]) for on, off in trials]
    # Each pair has both orders, which cancels any difference between the clusters.
    pairs = [statistics.mean(logs[first:first + 2]) for first in range(0, len(logs), 2)]
    ratio = math.exp(statistics.mean(pairs))
    boosted = statistics.mean(on[1] for on, _ in trials)
    cost = (1 - ratio) * usual / boosted
    session.require(cost < AUDIT_COST_MAX, f"the audit of a log with cleanup.policy={policy} costs {cost:.1%}")
    outcome = {"MB/s per node by default": usual / 1e6, "MB/s, boosted": boosted / 1e6, "throughput, boosted": ratio, "cost by default, %": 100 * cost}
    if len(pairs) > 1:
        outcome["standard error, %"] = 100 * ratio * statistics.stdev(pairs) / math.sqrt(len(pairs)) * usual / boosted
    return outcome


def audit(session: Session) -> None:
    cpus = [str(cpu) for cpu in sorted(os.sched_getaffinity(0))]
    session.require(len(cpus) > 1, "the two clusters of `audit` share one CPU")
    half = max(len(cpus) // 2, 1)
    # Without a pause, the passes over a smoke run's tiny backlog would take a whole core.
    setup = Setup(3, {"purlin.audit.interval.ms": 500 if session.given.smoke else 0, "purlin.scrub.bytes.per.second": 0})
    clusters = []
    for own in (cpus[:half], cpus[-half:]):
        pinned = ["taskset", "--cpu-list", ",".join(own)]
        clusters.append(cluster := session.start(functools.partial(Purlin, wrapper=pinned), setup))
        cluster.client_wrapper = pinned
    # A compacted log is hashed record by record, and any other batch by batch.
    session.report.figures("The replica audit", {policy: audit_cost(session, clusters, policy) for policy in session.given.policies})


COMMAND = options.Command(
    {"acls": acls, "quotas": quotas, "metrics": metrics, "audit": audit},
    [
        options.repeat(7),
        options.whole("--seconds", 3, "the length of a trial, after one second of warm-up"),
        options.whole("--acls", 10_000, "the ACLs of the authorising node", least=4),
        options.whole("--quota", 10_000_000, "bytes per second"),
        options.whole("--quota-seconds", 30, "the length of a trial under a quota"),
        options.whole("--boost", 16, "times the default rate of the audit"),
        options.whole("--audit-mb", 100, "the backlog for the audit to compare"),
        options.Option("--policies", "the cleanup policies of the audited backlogs", type=options.some_of(("delete", "compact")), default="delete,compact"),
    ],
    smoke=["--only acls,metrics --repeat 1 --seconds 1 --acls 10", "--only quotas --quota 100000 --quota-seconds 1",
           "--only audit --repeat 1 --seconds 1 --boost 1 --audit-mb 1 --policies delete"],
)
