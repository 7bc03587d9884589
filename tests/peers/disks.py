"""The disks that brokers are measured on. Loop devices need root."""

import contextlib
import os
import pathlib
import subprocess
import time

import machine

LOOP_BYTES = 3_000_000_000


def device(folder):
    """The block device's directory in sysfs."""
    number = os.stat(folder).st_dev
    return pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()


def writes(folder):
    """Write requests that the folder's device has completed."""
    return int((device(folder) / "stat").read_text().split()[4])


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
