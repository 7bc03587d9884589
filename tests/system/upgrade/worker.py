"""Leaves the queue of make-fixture.sh half done. The command line cannot release single jobs."""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer

OUTCOMES = {
    b"job 3": AcknowledgeType.RELEASE,
    b"job 5": AcknowledgeType.REJECT,
    b"job 7": AcknowledgeType.RELEASE,
    b"job 9": AcknowledgeType.REJECT,
}

queue = ShareConsumer({"bootstrap.servers": sys.argv[1], "group.id": "workers", "share.acknowledgement.mode": "explicit"})
queue.subscribe(["jobs"])
while not (jobs := list(queue.poll(1))):
    pass
assert len(jobs) == 10, "a second fetch would deliver the released jobs again"
for job in jobs:
    queue.acknowledge(job, OUTCOMES.get(job.value(), AcknowledgeType.ACCEPT))
queue.commit_sync()
queue.close()
