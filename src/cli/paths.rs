//! Refusing a URL where a command takes a local path.

use crate::bucket::url_scheme;
use clap::error::{Error, ErrorKind};
use clap::{ArgMatches, Parser};
use std::ffi::OsString;
use std::path::PathBuf;

/// Parses the process's arguments. `s3://bucket` would otherwise become the directory `s3:/bucket`.
pub(super) fn parse<T: Parser>(arguments: Vec<OsString>) -> Result<T, Error> {
    let mut matches = T::command().try_get_matches_from(arguments)?;
    if let Some(url) = first_url(&matches) {
        let url = super::output::printable(&url.to_string_lossy());
        let message =
            format!("'{url}' is a URL, but a local path is needed; begin such a path with ./\n");
        return Err(Error::raw(ErrorKind::ValueValidation, message));
    }
    T::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut T::command()))
}

/// A path that exists is none: an earlier release may have created it.
fn first_url(matches: &ArgMatches) -> Option<&PathBuf> {
    let paths = matches.ids().filter_map(|id| matches.try_get_many::<PathBuf>(id.as_str()).ok()?);
    let is_url = |path: &&PathBuf| url_scheme(&path.to_string_lossy()).is_some() && !path.exists();
    paths.flatten().find(is_url).or_else(|| first_url(matches.subcommand()?.1))
}
