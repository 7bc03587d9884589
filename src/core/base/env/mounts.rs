//! Reads the mount table, to find out whether a directory is on a volume that outlasts its
//! container.

use std::path::{Path, PathBuf};

#[derive(Debug)]
struct Mount {
    /// The path at which the file system is mounted.
    point: PathBuf,
    /// The directory within the mounted file system that appears at `point`.
    root: PathBuf,
    is_in_memory: bool,
}

/// The mount table. It is empty on other systems than Linux, which do not report one.
#[derive(Debug, Default)]
pub struct Mounts(Vec<Mount>);

impl Mounts {
    pub fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default())
    }

    fn parse(table: &str) -> Self {
        let mount = |line: &str| {
            let mut paths =
                line.split(' ').skip(3).map(|path| PathBuf::from(path.replace("\\040", " ")));
            let root = paths.next()?;
            let kind = line.split_once(" - ")?.1.split(' ').next()?;
            Some(Mount {
                root,
                point: paths.next()?,
                is_in_memory: ["tmpfs", "ramfs"].contains(&kind),
            })
        };
        Self(table.lines().filter_map(mount).collect())
    }

    /// The mount that holds `path`, unless that is the root file system or is in memory.
    fn volume_of(&self, path: &Path) -> Option<&Mount> {
        let enclosing = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        let innermost = enclosing.max_by_key(|mount| mount.point.as_os_str().len());
        innermost.filter(|mount| mount.point.parent().is_some() && !mount.is_in_memory)
    }

    /// Whether `path` is on a volume that outlasts its container. An anonymous volume does not
    /// count. Docker, Podman and containerd name such a volume with 64 hexadecimal digits.
    pub fn is_lasting(&self, path: &Path) -> bool {
        let is_random = |name: &std::ffi::OsStr| {
            name.len() == 64 && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit)
        };
        self.volume_of(path).is_some_and(|mount| {
            let mut names = mount.root.iter().rev();
            let is_anonymous = match (names.next(), names.next()) {
                (Some(last), Some(volume)) if last == "_data" => is_random(volume),
                (Some(volume), Some(parent)) => parent == "volumes" && is_random(volume),
                _ => false,
            };
            !is_anonymous
        })
    }

    /// The mount points of the volumes that outlast their container.
    pub fn lasting_points(&self) -> Vec<PathBuf> {
        let points = self.0.iter().map(|mount| mount.point.clone());
        points.filter(|point| self.is_lasting(point)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_volume_on_a_disk_lasts() {
        let random = "a".repeat(64);
        let mounts = Mounts::parse(&format!(
            "1 0 0:1 / / rw - overlay overlay rw\n\
             2 1 0:2 / /tmp rw shared:1 - tmpfs tmpfs rw\n\
             3 1 8:1 /volumes/{random}/_data /anonymous rw - ext4 /dev/sda1 rw\n\
             5 1 8:1 /containers/{random}/volumes/{random} /of-image rw - ext4 /dev/sda1 rw\n\
             4 2 8:1 /volumes/logs/_data /tmp/my\\040logs rw - ext4 /dev/sda1 rw\n"
        ));
        let paths = ["/var", "/tmp/logs", "/anonymous", "/tmp/my logs/kafka"];
        assert_eq!(
            paths.map(|path| mounts.is_lasting(Path::new(path))),
            [false, false, false, true]
        );
        assert_eq!(mounts.lasting_points(), [Path::new("/tmp/my logs")]);
    }
}
