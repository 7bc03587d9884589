//! Gives the `purlin` commands of a shell text to the real argument parser, for the tests that
//! check the commands in the manual and the help.

use super::shell;
use crate::Purlin;
use clap::builder::ValueParser;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command, CommandFactory};
use std::sync::LazyLock;

/// The argument parser with its fallbacks to environment variables removed, so that the test's
/// environment supplies no argument.
pub(super) static PARSER: LazyLock<Command> =
    LazyLock::new(|| map_args(Purlin::command(), &|arg: Arg| arg.env(None::<&'static str>)));

/// Applies `change` to every argument of the command and of its subcommands.
fn map_args(command: Command, change: &dyn Fn(Arg) -> Arg) -> Command {
    command.mut_args(change).mut_subcommands(|subcommand| map_args(subcommand, change))
}

/// The line number and the arguments of each `purlin` command in a text that begins on `line`.
pub(super) fn calls(text: &str, line: usize) -> Vec<(usize, Vec<String>)> {
    let commands = shell::commands(text, line);
    commands.iter().flat_map(|command| calls_in(&command.words, command.line)).collect()
}

/// The `purlin` calls in one shell command, whose words are `all`. Nested commands count too.
fn calls_in(all: &[String], line: usize) -> Vec<(usize, Vec<String>)> {
    let is_purlin = |word: &str| word.rsplit('/').next() == Some("purlin");
    let words = shell::without_prefixes(all);
    // `purlin dev` and `kubectl exec` take another command after `--`.
    let dashes = words.iter().position(|word| word == "--");
    let mut invocations =
        dashes.map(|index| calls_in(&words[index + 1..], line)).unwrap_or_default();
    match words {
        // The quoted command of `ssh` or `sh -c`.
        [script] if all.len() > 1 && script.contains(' ') => {
            invocations.extend(calls(script, line))
        }
        // This is not a command, but a line of a manifest (`purlin = …`) or the output of
        // `--version`.
        [program, next, ..]
            if is_purlin(program) && (next == "=" || next.starts_with(char::is_numeric)) => {}
        [program, args @ ..] if is_purlin(program) => invocations.push((line, args.to_vec())),
        // After any other program, `purlin` may name a user or an image, so it counts as a call
        // only if one of its subcommands follows.
        _ => {
            let start = words[..dashes.unwrap_or(words.len())].windows(2).position(|pair| {
                is_purlin(&pair[0]) && PARSER.find_subcommand(pair[1].as_str()).is_some()
            });
            invocations.extend(start.map(|index| (line, words[index + 1..].to_vec())));
        }
    }
    invocations
}

/// Whether the shell or the reader replaces part of the word, as in `$MAIN` or `TOPIC:N`.
fn is_placeholder(word: &str) -> bool {
    let mut parts = word.split(|letter: char| !letter.is_alphanumeric());
    word.contains(['$', '…'])
        || parts
            .any(|part| part.starts_with(char::is_uppercase) && !part.contains(char::is_lowercase))
}

/// The parser's error for these arguments, if there is one. `is_mention` says that they come from
/// inline code, which may leave out required arguments.
pub(super) fn parse_error(args: &[String], is_mention: bool) -> Option<String> {
    let words = args.iter().map(|word| word.trim_matches(['[', ']']));
    let words: Vec<&str> = words.filter(|word| !matches!(*word, "…" | "...")).collect();
    check(&words, is_mention || words.len() < args.len()).err()
}

/// Parses the words after `purlin`. If `is_partial`, required arguments may be missing.
fn check(words: &[&str], is_partial: bool) -> Result<(), String> {
    let mut parser = Command::clone(&PARSER);
    // When the parser refuses a placeholder as a value, that argument's value check is removed and
    // the line is parsed again. The parser stops at its first error, so this may repeat for each
    // word.
    for _ in 0..=words.len() {
        let line = std::iter::once("purlin").chain(words.iter().copied());
        let Err(error) = parser.clone().try_get_matches_from(line) else { return Ok(()) };
        let context =
            |kind: ContextKind| error.get(kind).map(ToString::to_string).unwrap_or_default();
        let arg = context(ContextKind::InvalidArg);
        let value = context(ContextKind::InvalidValue);
        let ends_with_flag = words.last().is_some_and(|word| word.starts_with('-'));
        let is_allowed = match error.kind() {
            ErrorKind::InvalidValue | ErrorKind::ValueValidation if is_placeholder(&value) => {
                parser = map_args(parser, &|each: Arg| accept_any_value(each, &arg));
                continue;
            }
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => is_partial,
            ErrorKind::InvalidValue => is_partial && value.is_empty() && ends_with_flag,
            ErrorKind::InvalidSubcommand => fits_some_command(words),
            // A shell variable may hold flags, so the command is checked again without it, as an
            // incomplete command.
            ErrorKind::UnknownArgument if arg.starts_with('$') && words.contains(&arg.as_str()) => {
                let others: Vec<&str> = words.iter().copied().filter(|word| *word != arg).collect();
                return check(&others, true);
            }
            _ => false,
        };
        return if is_allowed { Ok(()) } else { Err(summary(&error)) };
    }
    Err("a placeholder is refused".to_owned())
}

/// The first paragraph of the parser's error, on one line.
fn summary(error: &clap::Error) -> String {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "a subcommand is missing".to_owned();
    }
    let message = error.to_string();
    message.lines().map(str::trim).take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Removes the value check of `arg` if it is the argument that an error message names as `shown`,
/// such as `--node <NODE>`.
fn accept_any_value(arg: Arg, shown: &str) -> Arg {
    let is_shown = match shown.strip_prefix("--") {
        Some(flag) => flag.split([' ', '[', '=']).next() == arg.get_long(),
        None => arg.is_positional(),
    };
    if is_shown && arg.get_action().takes_values() {
        arg.value_parser(ValueParser::string())
    } else {
        arg
    }
}

/// Whether the unknown subcommand is a placeholder, as in `purlin COMMAND --help`, and some real
/// subcommand in its place accepts the other words.
fn fits_some_command(words: &[&str]) -> bool {
    let mut command: &Command = &PARSER;
    for (index, word) in words.iter().copied().enumerate() {
        let Some(subcommand) = command.find_subcommand(word) else {
            return is_placeholder(word)
                && command.get_subcommands().any(|candidate| {
                    let mut filled = words.to_vec();
                    filled[index] = candidate.get_name();
                    check(&filled, true).is_ok()
                });
        };
        command = subcommand;
    }
    false
}
