//! Parses a location as either a local directory or the URL of a bucket.

use object_store::path::Path as Key;
use percent_encoding::percent_decode_str;
use purlin_base::types::text::{UNEXPANDED_PATH, is_unexpanded_path};
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

const SUPPORTED_FORMS: &str = "use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or a local \
                     directory; begin a local path of this form with ./";

/// Prefixes of restic's repositories, such as `s3:host/bucket`.
const RESTIC_STORES: [&str; 7] = ["s3", "gs", "b2", "azure", "swift", "sftp", "rclone"];

/// A kind of object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provider {
    S3,
    Google,
    Azure,
}

/// A prefix in a bucket, such as `s3://bucket/prod`.
#[derive(Debug, Clone, PartialEq)]
pub struct BucketUrl {
    pub(super) provider: Provider,
    pub(super) bucket: String,
    pub(super) prefix: Key,
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.provider {
            Provider::S3 => "s3",
            Provider::Google => "gs",
            Provider::Azure => "az",
        };
        let separator = if self.prefix.is_root() { "" } else { "/" };
        write!(out, "{scheme}://{}{separator}{}", self.bucket, self.prefix)
    }
}

/// Where files are kept.
#[derive(Debug, Clone, PartialEq)]
pub enum Location {
    Directory(PathBuf),
    Bucket(BucketUrl),
}

/// The scheme of a URL. `s3:/bucket` counts too, because path normalisation turns `//` into `/`.
pub fn url_scheme(text: &str) -> Option<&str> {
    let (scheme, _) = text.trim_start().split_once(":/")?;
    let is_valid = scheme.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "+-.:".contains(character));
    is_valid.then_some(scheme)
}

impl Location {
    /// Parses a path or URL. Unsupported remote locations are refused, because they would become
    /// local directories such as `sftp:/host`.
    pub fn parse(path: PathBuf) -> Result<Self, String> {
        let text = path.to_string_lossy().trim().to_owned();
        let Some(scheme) = url_scheme(&text) else {
            // Locations in the syntax of scp or restic are refused, unless an earlier release has
            // already created a local directory of that name.
            let first = text.split('/').next().and_then(|first| first.split_once(':'));
            let is_remote = first.is_some_and(|(head, rest)| {
                RESTIC_STORES.contains(&head)
                    || (head.contains('@') && rest.is_empty() && text.contains('/'))
            });
            if is_remote && !path.exists() {
                return Err(format!("this is a URL of another tool; {SUPPORTED_FORMS}"));
            }
            return Ok(Self::Directory(path));
        };
        let unknown = || format!("this is a URL of an unknown kind; {SUPPORTED_FORMS}");
        let rest = text[scheme.len()..].strip_prefix("://").ok_or_else(unknown)?;
        let (host, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let provider = match scheme.to_ascii_lowercase().as_str() {
            "s3" | "s3a" => Provider::S3,
            "gs" => Provider::Google,
            "az" | "azure" => Provider::Azure,
            "file" if matches!(host, "" | "localhost") && !prefix.is_empty() => {
                let path = PathBuf::from(OsString::from_vec(percent_decode_str(prefix).collect()));
                if is_unexpanded_path(&path.to_string_lossy()) && !path.exists() {
                    return Err(UNEXPANDED_PATH.to_owned());
                }
                return Ok(Self::Directory(path));
            }
            "file" => return Err("a file URL has the form file:///ABSOLUTE/PATH".to_owned()),
            _ => return Err(unknown()),
        };
        let is_name = host.starts_with(|character: char| character.is_ascii_alphanumeric())
            && host
                .chars()
                .all(|character| character.is_ascii_alphanumeric() || "-._".contains(character));
        if !is_name || prefix.contains(['?', '#']) {
            return Err(format!(
                "expected {scheme}://BUCKET/PREFIX; keys, region and endpoint come from \
                 environment variables"
            ));
        }
        let prefix =
            Key::parse(prefix).map_err(|error| format!("the prefix is invalid: {error}"))?;
        Ok(Self::Bucket(BucketUrl { provider, bucket: host.to_owned(), prefix }))
    }
}
