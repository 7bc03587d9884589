//! Stores contexts, which are the named addresses and logins of clusters, in the user's
//! configuration directory. Each is a file `contexts/NAME.properties`, and the file
//! `current-context` has the name of the default one.

use crate::failure::Failure;
use purlin_base::ordered::SortDyn as _;
use purlin_records::spelling::did_you_mean;
use purlin_security::trust::store::{PRIVATE, replace};
use purlin_settings::config::read_client_file;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

const EXTENSION: &str = ".properties";
const NAME_BYTES_MAX: usize = 64;

/// Parses a context's name, which becomes a file name.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    let starts_well = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    if !starts_well || text.len() > NAME_BYTES_MAX || !text.chars().all(is_allowed) {
        return Err(format!(
            "a context's name starts with a letter or digit, and has up to {NAME_BYTES_MAX} of \
             those and . _ - @"
        ));
    }
    Ok(text.to_owned())
}

/// The user's configuration directory.
pub(super) struct Store(PathBuf);

fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::plain(format!("cannot use {}: {error}", path.display()))
}

impl Store {
    /// Finds the directory by the XDG base directory specification, which ignores relative paths.
    /// Returns `None` if neither `XDG_CONFIG_HOME` nor `HOME` is usable.
    pub(super) fn of_user() -> Option<Self> {
        let absolute =
            |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
        Some(Self(base?.join("purlin")))
    }

    /// As `of_user`, but fails if there is no such directory to use.
    pub(super) fn require() -> Result<Self, Failure> {
        let missing = "contexts need HOME or XDG_CONFIG_HOME, as an absolute path";
        Self::of_user().ok_or_else(|| Failure::Usage(missing.to_owned()))
    }

    fn directory(&self) -> PathBuf {
        self.0.join("contexts")
    }

    fn current_context_file(&self) -> PathBuf {
        self.0.join("current-context")
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}{EXTENSION}"))
    }

    pub(super) fn names(&self) -> Result<Vec<String>, Failure> {
        let entries = match fs::read_dir(self.directory()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed(&self.directory(), &error))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let file = entry?.file_name();
            names.extend(file.to_str().and_then(|file| name(file.strip_suffix(EXTENSION)?).ok()));
        }
        names.sort_dyn();
        Ok(names)
    }

    /// Fails unless the context exists.
    pub(super) fn check(&self, name: &str) -> Result<(), Failure> {
        let names = self.names()?;
        if names.iter().any(|known| known == name) {
            return Ok(());
        }
        let hint = did_you_mean(name, names.iter().map(String::as_str));
        Err(Failure::new(format!("context '{name}' does not exist{hint}"), "purlin context list"))
    }

    pub(super) fn read(&self, name: &str) -> Result<Vec<(String, String)>, Failure> {
        self.check(name)?;
        let file = self.file(name);
        read_client_file(&file)
            .map_err(|why| Failure::Usage(format!("cannot use {}: {why}", file.display())))
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(self.directory());
        created.map_err(|error| failed(&self.directory(), &error))?;
        write(&self.file(name), text)
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), Failure> {
        fs::remove_file(self.file(name)).map_err(|error| failed(&self.file(name), &error))
    }

    /// The name of the current context, if any. A home directory that this user may not enter, as
    /// after `su`, counts as having none.
    pub(super) fn current(&self) -> Result<Option<String>, Failure> {
        if !self.current_context_file().exists() {
            return Ok(None);
        }
        let text = fs::read_to_string(self.current_context_file())
            .map_err(|e| failed(&self.current_context_file(), &e))?;
        let text = Some(text.trim()).filter(|text| !text.is_empty());
        text.map(name).transpose().map_err(|why| {
            Failure::new(
                format!("{}: {why}", self.current_context_file().display()),
                "purlin context use NAME",
            )
        })
    }

    pub(super) fn set_current(&self, name: Option<&str>) -> Result<(), Failure> {
        write(&self.current_context_file(), &format!("{}\n", name.unwrap_or_default()))
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    replace(path, text.as_bytes(), PRIVATE).map_err(|error| Failure::plain(error.to_string()))
}
