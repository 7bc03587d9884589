//! Parses the command line. On top of clap, it expands `~` in paths, rejects URLs in their place,
//! and gives tips for the flags of Kafka's tools.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Arg, ArgMatches, Command, Parser};
use purlin_base::types::text::{UNEXPANDED_PATH, is_unexpanded_path};
use purlin_bucket::{Location, url_scheme};
use purlin_settings::config::expand_home;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Parses the process's arguments. It rejects a URL where a path is needed, because `s3://bucket`
/// would become the directory `s3:/bucket`.
pub(super) fn parse<T: Parser>(arguments: Vec<OsString>) -> Result<T, Error> {
    let advise = |error| advise_positional(error, &T::command(), &arguments);
    let mut matches = T::command().try_get_matches_from(&arguments).map_err(advise)?;
    let home = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
    let given_paths = paths(&matches);
    let expand = |word| expand_argument(word, &given_paths, &home).unwrap_or_else(|| word.clone());
    let expanded = Vec::from_iter(arguments.iter().map(expand));
    if expanded != arguments {
        matches = T::command().try_get_matches_from(expanded)?;
    }
    // A path that exists does not count as a URL, since an earlier release may have created a
    // directory such as `s3:/bucket`.
    let is_url = |path: &&PathBuf| url_scheme(&path.to_string_lossy()).is_some() && !path.exists();
    if let Some(url) = paths(&matches).into_iter().find(is_url) {
        let url = purlin_terminal::output::printable(&url.to_string_lossy());
        let message =
            format!("'{url}' is a URL, but a local path is needed; begin such a path with ./\n");
        return Err(Error::raw(ErrorKind::ValueValidation, message));
    }
    let is_unexpanded =
        |path: &&PathBuf| is_unexpanded_path(&path.to_string_lossy()) && !path.exists();
    if let Some(path) = paths(&matches).into_iter().find(is_unexpanded) {
        let path = purlin_terminal::output::printable(&path.to_string_lossy());
        let message = format!("'{path}' does not exist, and {UNEXPANDED_PATH}\n");
        return Err(Error::raw(ErrorKind::ValueValidation, message));
    }
    T::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut T::command()))
}

/// The arguments that are local paths, including those of flags that also accept a bucket's URL.
fn paths(matches: &ArgMatches) -> Vec<&PathBuf> {
    let direct =
        matches.ids().filter_map(|id| matches.try_get_many::<PathBuf>(id.as_str()).ok()?);
    let locations =
        matches.ids().filter_map(|id| matches.try_get_many::<Location>(id.as_str()).ok()?);
    let directories = locations.flatten().filter_map(|location| match location {
        Location::Directory(path) => Some(path),
        Location::Bucket(_) => None,
    });
    let nested = matches.subcommand().into_iter().flat_map(|(_, nested)| paths(nested));
    direct.flatten().chain(directories).chain(nested).collect()
}

/// Expands a leading `~` in a path argument. A shell does not do that in `--file=~/a` or within
/// quotes, and neither does a systemd unit.
fn expand_argument(word: &OsString, paths: &[&PathBuf], home: &Path) -> Option<OsString> {
    let word = word.to_str()?;
    let (flag, value) = word.split_at(word.find('~')?);
    let is_value = flag.is_empty() || (flag.starts_with("--") && flag.ends_with('='));
    let path = paths.iter().find(|path| is_value && path.as_os_str() == value)?;
    let mut expanded = OsString::from(flag);
    expanded.push(expand_home(path, home)?);
    Some(expanded)
}

/// Adds a tip to the error for `--topic` or `--group`, which Kafka's tools take, if this command
/// takes that name without a flag.
fn advise_positional(mut error: Error, root: &Command, arguments: &[OsString]) -> Error {
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let Some(name) = flag.strip_prefix("--") else { return error };
    let words = arguments.iter().skip(1);
    let command =
        words.fold(root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let mut values = command.get_positionals().filter_map(Arg::get_value_names).flatten();
    let is_positional = values
        .any(|value| value.split('[').next().is_some_and(|value| value.eq_ignore_ascii_case(name)));
    if error.kind() == ErrorKind::UnknownArgument && is_positional {
        let tip = format!("leave out '{flag}', and give the {name} alone");
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}
