//! A container's log, laid out and rotated as by the kubelet.

use super::harness::PipelineDir;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::fs;
use std::io::Write as _;

const DIRECTORY: &str = "pods/shop_web_1/app";

/// The file that the container writes. `logs/web.log` links to it.
pub const LIVE: &str = "pods/shop_web_1/app/0.log";

pub fn create(site: &PipelineDir) {
    fs::create_dir_all(site.path(DIRECTORY)).unwrap();
    site.append(LIVE, "");
    std::os::unix::fs::symlink(site.path(LIVE), site.path("logs/web.log")).unwrap();
}

/// Deletes all but the newest `kept` rotated files, compresses those, and rotates the live one.
pub fn rotate(site: &PipelineDir, number: usize, kept: usize) {
    let entries = fs::read_dir(site.path(DIRECTORY)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut rotated: Vec<String> =
        names.filter(|name| name != "0.log").map(|name| format!("{DIRECTORY}/{name}")).collect();
    rotated.sort();
    for name in rotated.drain(..rotated.len().saturating_sub(kept)) {
        fs::remove_file(site.path(&name)).unwrap();
    }
    rotated.iter().filter(|name| !name.ends_with(".gz")).for_each(|name| compress(site, name));
    site.rename(LIVE, &format!("{LIVE}.20260101-{number:06}"));
    site.append(LIVE, "");
}

/// Replaces `NAME` with `NAME.gz`.
pub fn compress(site: &PipelineDir, name: &str) {
    let temporary = format!("{name}.tmp");
    let mut encoder = GzEncoder::new(site.open(&temporary), Compression::fast());
    encoder.write_all(&fs::read(site.path(name)).unwrap()).unwrap();
    encoder.finish().unwrap();
    site.rename(&temporary, &format!("{name}.gz"));
    fs::remove_file(site.path(name)).unwrap();
}
