"""The disks that brokers are measured on. Loop devices need root."""

import concurrent.futures
import contextlib
import errno
import mmap
import os
import pathlib
import subprocess
import tempfile
import time

import machine

LOOP_BYTES = 3_000_000_000
#: Of the disk's own rate: files that are written at once, and the bytes between two syncs of one.
WRITERS, SYNCED_BYTES = 4, 4 << 20


def device(folder):
    """The block device's directory in sysfs."""
    number = os.stat(folder).st_dev
    return pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()


def writes(folder):
    """Write requests that the folder's device has completed."""
    return int((device(folder) / "stat").read_text().split()[4])


def synced_mb_per_s(folder: pathlib.Path, seconds: float) -> float:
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


def describe(folder):
    """The file system, and whether an ext4 has a journal."""
    kind = machine.file_system(folder)
    if kind != "ext4":
        return kind
    has_journal = any(pathlib.Path("/proc/fs/jbd2").glob(f"{device(folder).name}-*"))
    return f"ext4 with{'' if has_journal else 'out'} a journal"


@contextlib.contextmanager
def mounted(image, folder):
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
def journaled(scratch):
    """A loop device on the scratch folder's disk."""
    image = scratch / "journaled.img"
    with open(image, "wb") as file:
        file.truncate(LOOP_BYTES)
    with mounted(image, scratch / "journaled") as folder:
        yield folder
    image.unlink()


@contextlib.contextmanager
def slow(scratch, server):
    """A loop device whose cache flush takes 2 ms."""
    backing = scratch / "slow-backing"
    backing.mkdir()
    process = subprocess.Popen([server, backing, str(LOOP_BYTES)])
    try:
        end = time.monotonic() + 10
        while not (backing / "disk").exists():
            if process.poll() is not None or time.monotonic() > end:
                raise RuntimeError("the slow disk does not mount; it needs /dev/fuse")
            time.sleep(0.05)
        with mounted(backing / "disk", scratch / "slow") as folder:
            yield folder
    finally:
        subprocess.run(["umount", "--lazy", backing], check=False)
        process.kill()
        process.wait()
