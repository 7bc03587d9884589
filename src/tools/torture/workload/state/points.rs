//! Restores the bucket as it is at a random moment, as if all nodes were lost then.
//!
//! This belongs to the torture workload `state` with tiered storage. A restore point is a
//! consistent set of end offsets for the uploaded topics. The catalog is the object in the bucket
//! that lists the topics and the restore point.

use super::backups::{Backups, Manifest, SavedPartition, SavedTopic};
use super::context::Context;
use super::shared::Role;
use super::target::{Failure, connect_to_target};
use crate::check::{BAD_BACKUP, CAVEAT};
use bytes::Bytes;
use purlin_base::ordered::CollectTree as _;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::fs;

/// The part of a catalog that says what its restore point claims to hold.
#[derive(Deserialize)]
struct Catalog {
    /// The topics that exist now, by id.
    topics: BTreeMap<String, IgnoredAny>,
    point: Option<Point>,
}

#[derive(Deserialize)]
struct Point {
    id: u64,
    topics: BTreeMap<String, PointTopic>,
}

#[derive(Deserialize)]
struct PointTopic {
    name: String,
    partitions: Vec<PointPartition>,
}

#[derive(Deserialize)]
struct PointPartition {
    /// Where the partition ends in the restore point.
    cut: SavedPartition,
}

/// Restores the newest restore point of the bucket.
pub(super) struct RestorePoints {
    context: Context,
    /// Reads the restored topics, and records them in the history for the checker.
    backups: Backups,
}

impl RestorePoints {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone(), backups: Backups::new(context) }
    }

    pub(super) async fn restore_points_periodically(self) {
        let mut rng = self.context.new_rng();
        while self.context.sleep_unless_over(5_000 + rng.below(20_000)).await {
            let objects = self
                .context
                .state
                .tools
                .bucket
                .iter()
                .flat_map(|bucket| bucket.objects())
                .collect_tree();
            if let Err(error) = self.restore_point(&objects).await {
                // No further restore runs, so the files of this one remain for inspection.
                return self.context.world.recorder.fault(
                    BAD_BACKUP,
                    format!("the bucket does not restore: {error}"),
                    true,
                );
            }
        }
    }

    /// The id of the newest restore point, and this workload's topics in it. Returns `None` if
    /// there is no such point, or it does not yet hold all of the topics that are never recreated.
    fn newest_point(
        &self,
        objects: &BTreeMap<String, Bytes>,
    ) -> Result<Option<(u64, Manifest)>, Failure> {
        let Some((_, bytes)) = objects.iter().rfind(|object| object.0.contains("/catalog/")) else {
            return Ok(None);
        };
        let json = str::from_utf8(bytes)?.split_once('\n').unwrap_or_default().1;
        let Catalog { topics: current, point: Some(point) } = serde_json::from_str(json)? else {
            return Ok(None);
        };
        let permanent_names =
            Vec::from_iter(self.context.permanent_topics().into_iter().map(|topic| topic.name));
        let mut topics = Vec::new();
        for (id, PointTopic { name, partitions }) in point.topics {
            let is_workload_topic =
                permanent_names.contains(&name) || name == self.context.name(Role::Recreated);
            if is_workload_topic && current.contains_key(&id) && !partitions.is_empty() {
                topics.push(SavedTopic {
                    name,
                    id,
                    partitions: partitions.into_iter().map(|partition| partition.cut).collect(),
                });
            }
        }
        let has_all_topics =
            permanent_names.iter().all(|name| topics.iter().any(|topic| topic.name == *name));
        Ok(has_all_topics.then_some((point.id, Manifest { atomic: true, topics })))
    }

    /// Restores the newest point among the bucket's `objects` into a new node, and reads the
    /// result.
    async fn restore_point(&self, objects: &BTreeMap<String, Bytes>) -> Result<(), Failure> {
        let taken = 0..self.context.now();
        let tools = self.context.state.tools.nested();
        let Some((id, manifest)) = self.newest_point(objects)? else { return Ok(()) };
        let folder = std::path::absolute(tools.backup_folder())?;
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        let is_needed = |key: &str| {
            !key.contains("..")
                && (key.contains("/catalog/")
                    || manifest.topics.iter().any(|topic| key.contains(&topic.id)))
        };
        for (key, bytes) in objects.iter().filter(|object| is_needed(object.0)) {
            let path = folder.join(key.trim_start_matches('/'));
            fs::create_dir_all(path.with_file_name(""))?;
            fs::write(path, bytes)?;
            tokio::task::yield_now().await;
        }
        let url = format!("file://{}/torture", folder.display());
        let (_node, address) =
            match tools.start_target(&[&format!("purlin.remote.url={url}")]).await {
                Ok(target) => target,
                Err(error) => {
                    self.context.world.recorder.fault(
                        CAVEAT,
                        format!("restore point {id} was not restored: {error}"),
                        true,
                    );
                    return Ok(());
                }
            };
        let target = address.to_string();
        let mut words =
            vec!["cluster", "restore", &url, "-b", &target, "--later", "none", "--without-groups"];
        words.extend(["-c", "retention.ms=-1", "-c", "min.insync.replicas=1"]);
        // The restore may go on despite missing data, because the checker validates the restored
        // records.
        words.push("--allow-missing");
        words.extend(manifest.topics.iter().flat_map(|topic| ["--topic", &topic.name]));
        let command_output = tools.run("restore", &words).await;
        if command_output.code != Some(0) {
            return Err(command_output.summary().into());
        }
        let cluster = connect_to_target(address).await?;
        let observer = format!("restore point {id}");
        self.backups.read_restored_topics(&cluster, &manifest, &observer, &taken).await?;
        self.context.record_reached("restore point restored");
        Ok(())
    }
}
