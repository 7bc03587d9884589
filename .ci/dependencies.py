"""Keeps compiled third-party crates between clones: `dependencies.py save|restore TARGET CACHE`.

Only packages with a checksum in Cargo.lock are saved, so workspace crates are always compiled. Cargo still checks the
fingerprint of all that it is given. The cache holds one archive, which appears and is unpacked through a rename.
"""

import fcntl
import hashlib
import re
import shutil
import subprocess
import sys
from pathlib import Path

BYTES_MAX = 5 << 30


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def third_party(profile: Path, lock_file: str) -> list[Path]:
    """Cargo keeps all units of a package in one folder."""
    packages = set(re.findall(r'name = "(.+)"\nversion = .+\nsource = .+\nchecksum', lock_file))
    return sorted(path for path in profile.glob("build/*") if path.name in packages)


def save(profile: Path, cache: Path, toolchain: str, lock_file: str) -> None:
    paths = third_party(profile, lock_file)
    files = [(file.name, file.stat()) for path in paths for file in path.rglob("*") if file.is_file()]
    archive = cache / f"{toolchain}-{digest(str(sorted((name, stat.st_mtime_ns) for name, stat in files)))}.tar"
    if archive.exists() or not files:
        return
    # Units of older settings pile up from run to run. At the bound, the cache starts afresh.
    if sum(stat.st_size for _, stat in files) <= BYTES_MAX:
        names = "\n".join(str(path.relative_to(profile)) for path in paths)
        # Cargo compares modification times, and only this format keeps their nanoseconds.
        tar = ["tar", "--format=posix", "-cf", str(cache / "partial"), "-C", str(profile), "-T", "-"]
        subprocess.run(tar, input=names, text=True, check=True, timeout=600)
        subprocess.run(["sync", cache / "partial"], check=True, timeout=600)
        (cache / "partial").rename(archive)
    for old in set(cache.glob("*.tar")) - {archive}:
        old.unlink()


def restore(profile: Path, cache: Path, toolchain: str) -> None:
    archive = next(cache.glob(f"{toolchain}-*.tar"), None)
    if archive is None or profile.exists():
        return
    partial = profile.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    if subprocess.run(["tar", "-xf", archive, "-C", partial], timeout=600).returncode == 0:
        partial.rename(profile)
        print(f"restored compiled dependencies from {archive}")
    else:
        archive.unlink()
        shutil.rmtree(partial)


def main(action: str, target: Path, cache: Path) -> None:
    try:
        toolchain = digest(subprocess.check_output("rustc -vV && cc --version", shell=True, text=True))
        cache.mkdir(parents=True, exist_ok=True)
        with (cache / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if action == "save":
                save(target / "debug", cache, toolchain, Path("Cargo.lock").read_text())
            else:
                restore(target / "debug", cache, toolchain)
    except (OSError, subprocess.SubprocessError) as error:
        print(f"warning: cannot {action} compiled dependencies: {error}", file=sys.stderr)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
