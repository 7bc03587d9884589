"""The disks that brokers are measured on. Loop devices need root."""

import concurrent.futures
import contextlib
import errno
import mmap
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from . import machine

LOOP_BYTES = 3_000_000_000
CLOUD_BYTES_PER_S = 125_000_000
#: Flags of tools/slowdisk. The cloud volume delays writes, not flushes: a loop device serves nothing during a flush.
VOLUMES = {"slow": ["-sync=2ms"], "cloud": ["-latency=1ms", f"-bytes={CLOUD_BYTES_PER_S}", "-operations=3000"]}
#: New bytes that start a round of writeback. Each round rewrites indexes and the journal, so it must not be small.
WRITEBACK_BYTES = 32 << 20
MOUNT_S_MAX = 120
#: Of the disk's own rate: files that are written at once, and the bytes between two syncs of one.
WRITERS, SYNCED_BYTES = 4, 4 << 20
#: A disk is calm once no sync has taken over SYNC_S_MAX for CALM_S. One that is always slower gets CALM_S_MAX.
CALM_S, CALM_S_MAX, SYNC_S_MAX = 0.3, 2, 0.005


def device(folder: Path) -> Path:
    """The block device's directory in sysfs."""
    number = os.stat(folder).st_dev
    return Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()


def written(folder: Path) -> tuple[int, int]:
    """Returns the write requests that the folder's device has completed, and their bytes."""
    fields = (device(folder) / "stat").read_text().split()
    return int(fields[4]), int(fields[6]) * 512


def sync_s(file: int) -> float:
    """Times one synced overwrite of 4 KiB."""
    began = time.monotonic()
    os.pwrite(file, bytes(4096), 0)
    os.fdatasync(file)
    return time.monotonic() - began


def calm_down(folder: Path) -> None:
    """Waits for the disk's backlog. After some GB were freed, syncs take a hundred times as long at first."""
    sync(folder)
    began = calm_since = time.monotonic()
    with tempfile.TemporaryFile(dir=folder) as file:
        while (now := time.monotonic()) < min(began + CALM_S_MAX, calm_since + CALM_S):
            if (took_s := sync_s(file.fileno())) > SYNC_S_MAX:
                calm_since = now + took_s
            time.sleep(0.001)


def evict(folder: Path) -> None:
    """Removes the segments below a folder from the page cache."""
    for path in folder.glob("*/**/*.log"):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def sync(folder: Path) -> None:
    subprocess.run(["sync", "--file-system", folder], check=True)


@contextlib.contextmanager
def writing_back(folder: Path) -> Iterator[None]:
    """Keeps writeback going, as the kernel does only once gigabytes are dirty."""
    is_over = threading.Event()

    def write_back() -> None:
        synced = shutil.disk_usage(folder).used
        while not is_over.wait(0.02):
            if abs((used := shutil.disk_usage(folder).used) - synced) >= WRITEBACK_BYTES:
                synced = used
                sync(folder)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        job = pool.submit(write_back)
        try:
            yield
        finally:
            is_over.set()
        job.result()


def synced_mb_per_s(folder: Path, seconds: float) -> float:
    """The rate of large appends, each followed by fdatasync: buffered or direct, whichever is faster."""
    # Direct writes need aligned memory.
    block = mmap.mmap(-1, SYNCED_BYTES)
    block.write(os.urandom(SYNCED_BYTES))

    def append(path: str, flags: int, end: float) -> int:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | flags), "wb", buffering=0) as file:
            while time.monotonic() < end:
                file.write(block)
                os.fdatasync(file.fileno())
            return file.tell()

    rates = []
    # Freeing the first files would slow the second pass.
    with tempfile.TemporaryDirectory(dir=folder) as files, concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        for flags in (0, os.O_DIRECT):
            began = time.monotonic()
            jobs = [pool.submit(append, f"{files}/{flags}-{at}", flags, began + seconds / 2) for at in range(WRITERS)]
            try:
                rates.append(sum(job.result() for job in jobs) / 1e6 / (time.monotonic() - began))
            except OSError as error:
                if not flags or error.errno != errno.EINVAL:
                    raise
    return max(rates)


def file_system(folder: Path) -> str:
    return machine.output(["findmnt", "--noheadings", "--output", "FSTYPE", "--target", folder]).split()[-1]


def describe(folder: Path) -> str:
    """The file system, and whether an ext4 has a journal."""
    kind = file_system(folder)
    if kind != "ext4":
        return kind
    has_journal = any(Path("/proc/fs/jbd2").glob(f"{device(folder).name}-*"))
    return f"ext4 with{'' if has_journal else 'out'} a journal"


@contextlib.contextmanager
def mounted(image: Path, folder: Path) -> Iterator[Path]:
    """A journaled ext4 in that file."""
    machine.need("mkfs.ext4", "e2fsprogs")
    # Lazy initialisation would write during the measurement.
    subprocess.run(["mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0,lazy_journal_init=0", image], check=True)
    folder.mkdir()
    subprocess.run(["mount", "-o", "loop", image, folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


@contextlib.contextmanager
def journaled(scratch: Path) -> Iterator[Path]:
    """A loop device on the scratch folder's disk."""
    image = scratch / "journaled.img"
    with open(image, "wb") as file:
        file.truncate(LOOP_BYTES)
    with mounted(image, scratch / "journaled") as folder:
        yield folder
    image.unlink()


@contextlib.contextmanager
def volume(scratch: Path, kind: str, size: int = LOOP_BYTES) -> Iterator[Path]:
    """A loop device in memory that behaves as one of `VOLUMES`."""
    backing = scratch / f"{kind}-backing"
    backing.mkdir()
    # A real disk does not wait for a core.
    command: list[str | Path] = ["nice", "-n", "-20", machine.go_tool("slowdisk"), *VOLUMES[kind], backing, str(size)]
    # Ctrl-C must not end it before its file system is unmounted.
    process = subprocess.Popen(command, start_new_session=True)
    try:
        # Where sessions are scheduled as groups, only the group's priority counts.
        with contextlib.suppress(OSError):
            Path(f"/proc/{process.pid}/autogroup").write_text("-20")
        end = time.monotonic() + MOUNT_S_MAX
        while not (backing / "disk").exists():
            if process.poll() is not None or time.monotonic() > end:
                raise RuntimeError(f"the {kind} disk does not mount; it needs /dev/fuse, and {size / 1e9:.0f} GB of memory")
            time.sleep(0.05)
        with mounted(backing / "disk", scratch / kind) as folder:
            # Else the loop device sends one request at a time.
            subprocess.run(["losetup", "--direct-io=on", f"/dev/{device(folder).name}"], check=True)
            yield folder
    finally:
        subprocess.run(["umount", "--lazy", backing], check=False)
        process.kill()
        process.wait()
