"""The disk's own synced rate, and the time of a small sync, without any broker; ten seconds."""

import statistics
import tempfile

from .. import disks, options
from ..report import Outcome
from ..session import Session

SYNCS = 200


def run(session: Session) -> None:
    def trial() -> Outcome:
        session.settle()
        with tempfile.TemporaryFile(dir=session.scratch) as file:
            sync_s = statistics.median(disks.sync_s(file.fileno()) for _ in range(SYNCS))
        return {"synced appends, MB/s": disks.synced_mb_per_s(session.scratch, session.given.time), "a 4 KiB sync, ms": 1000 * sync_s}

    session.need_disk(session.given.time * 3e9)
    session.compare("The disk", {disks.describe(session.scratch): trial}, warm=False)


COMMAND = options.Command({"disk": run}, [options.repeat(3), options.time(3)], smoke=["--repeat 1 --time 0.02"])
