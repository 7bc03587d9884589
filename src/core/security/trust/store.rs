//! The files of a secure node, which is one that uses TLS with other nodes. `DIR` is its data
//! directory.
//!
//! ```text
//! DIR/trust/             its existence makes the node secure
//! DIR/trust/ca.json      the built-in CAs with their keys
//! DIR/trust/files.json   or the paths of the operator's PEM files
//! DIR/trust/removed      or the mark of a removed node, which has deleted its keys
//! DIR/tls/ca.pem         the trusted CAs, for clients
//! DIR/tls/node.pem       the built-in certificate and its key, for the Kafka listeners
//! DIR/admin.properties   the administrator's client settings
//! ```

use super::{Error, Keyring, Source};
use crate::tls;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

const TRUST_DIR: &str = "trust";
const KEYRING_FILE: &str = "trust/ca.json";
const PEM_PATHS_FILE: &str = "trust/files.json";
const REMOVED_MARK_FILE: &str = "trust/removed";
pub const CA_FILE: &str = "tls/ca.pem";
pub const NODE_FILE: &str = "tls/node.pem";
pub const ADMIN_FILE: &str = "admin.properties";

/// The file mode that lets only the owner read a file.
pub const PRIVATE: u32 = 0o600;
/// The file mode that lets everyone read a file.
pub(super) const PUBLIC: u32 = 0o644;

/// The paths of the certificate chain, key and CAs that the operator supplies for TLS between
/// nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub ca: PathBuf,
}

/// Whether the node in `dir` is secure. If that cannot be read, it counts as secure.
pub fn is_secure(dir: &Path) -> bool {
    dir.join(TRUST_DIR).try_exists().unwrap_or(true)
}

/// Where the certificates of the node in `dir` come from, if that is stored.
pub fn load(dir: &Path) -> Result<Option<Source>, Error> {
    let keyring = dir.join(KEYRING_FILE);
    let files = dir.join(PEM_PATHS_FILE);
    if keyring.exists() {
        let parsed = Keyring::parse(&tls::read_file(&keyring)?).map_err(|error| {
            Error(format!(
                "{} cannot be used: {error}; start with --seed and a token to get it again",
                keyring.display()
            ))
        })?;
        return Ok(Some(Source::BuiltIn(parsed.into())));
    }
    if !files.exists() {
        return Ok(None);
    }
    let parsed = serde_json::from_slice(&tls::read_file(&files)?).map_err(|error| {
        Error(format!(
            "{} cannot be used: {error}; delete it, and start with --peer-cert, --peer-key and \
             --peer-ca",
            files.display()
        ))
    })?;
    Ok(Some(Source::Files(parsed)))
}

/// Durably records where the node's certificates come from, replacing what was recorded before.
pub fn save(dir: &Path, source: &Source) -> Result<(), Error> {
    match source {
        Source::BuiltIn(keyring) => replace(&dir.join(KEYRING_FILE), &keyring.to_bytes(), PRIVATE),
        Source::Files(files) => {
            let text = serde_json::to_vec_pretty(files)
                .map_err(|_| Error("the paths of the PEM files must be UTF-8".to_owned()))?;
            replace(&dir.join(PEM_PATHS_FILE), &text, PRIVATE)?;
            // Any earlier `ca.json` is removed, because `load` would prefer it to `files.json`.
            remove(&dir.join(KEYRING_FILE))
        }
    }
}

/// Deletes the keys and the password of a node that was removed from its cluster.
pub(super) fn erase(dir: &Path) -> Result<(), Error> {
    replace(&dir.join(REMOVED_MARK_FILE), b"", PUBLIC)?;
    // An interrupted `replace` leaves a `.tmp` copy, which is removed too. Every file is tried,
    // even after an error.
    let files = [KEYRING_FILE, NODE_FILE, ADMIN_FILE].map(|name| dir.join(name));
    let outcomes = files.map(|file| remove(&file).and(remove(&file.with_extension("tmp"))));
    outcomes.into_iter().collect()
}

/// Deletes the administrator's password.
pub fn erase_password(dir: &Path) -> Result<(), Error> {
    remove(&dir.join(ADMIN_FILE))
}

/// Whether the node in `dir` has deleted its keys.
pub fn is_erased(dir: &Path) -> bool {
    dir.join(REMOVED_MARK_FILE).exists()
}

fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error(format!("cannot remove {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

/// Replaces a file atomically and durably, unless it has this content already.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Error> {
    if tls::read_file(path).is_ok_and(|old| *old == bytes) {
        return Ok(());
    }
    let write = || -> io::Result<()> {
        let path = std::path::absolute(path)?;
        let parent = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        if !parent.exists() {
            fs::create_dir_all(parent)?;
            fs::File::open(parent.parent().unwrap_or(parent))?.sync_all()?;
        }
        let temporary = path.with_extension("tmp");
        // A leftover file is removed first, because it would keep its old mode.
        let _ = fs::remove_file(&temporary);
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        fs::File::open(parent)?.sync_all()
    };
    write().map_err(|error| Error(format!("cannot write {}: {error}", path.display())))
}
