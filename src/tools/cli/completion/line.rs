//! For shell completion, finds out whether an unfinished command line ends in the name of a topic
//! or a group.

use clap::{Arg, Command};

/// What an argument names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameKind {
    Topic,
    Group,
}

impl NameKind {
    /// Whether the argument takes a topic or a group, judged by its placeholder or its long flag.
    fn of(argument: &Arg) -> Option<Self> {
        let value = argument.get_value_names().and_then(|names| names.first());
        let value = value.and_then(|name| name.split('[').next());
        match (value, argument.get_long()) {
            (Some("TOPIC"), _) | (_, Some("topic")) => Some(Self::Topic),
            (Some("GROUP"), _) | (_, Some("group")) => Some(Self::Group),
            _ => None,
        }
    }
}

/// A word as the shell will pass it on. Variables stay unexpanded.
#[derive(Debug, Default)]
struct Word {
    text: String,
    /// The quote that is still open at its end.
    quote: Option<char>,
    /// The length of the prefix of `text` that bash does not replace. Bash replaces only the part
    /// of a word after the last `=`, `:` or open quote.
    prefix_len: usize,
}

/// Splits a line into its finished words and the word at the cursor, which may be empty.
fn split(line: &str) -> (Vec<String>, Word) {
    let mut words = Vec::new();
    let mut word = Word::default();
    let mut has_begun = false;
    let mut unquoted_prefix_len = 0;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (word.quote, character) {
            (None, ' ' | '\t' | '\n') => {
                words.extend(has_begun.then_some(std::mem::take(&mut word).text));
                has_begun = false;
                continue;
            }
            (None, '\'' | '"') => {
                word.quote = Some(character);
                unquoted_prefix_len = std::mem::replace(&mut word.prefix_len, word.text.len());
            }
            (Some(open), _) if open == character => {
                (word.quote, word.prefix_len) = (None, unquoted_prefix_len)
            }
            (None | Some('"'), '\\') => match characters.next() {
                Some('\n') | None => continue,
                Some(escaped) => word.text.push(escaped),
            },
            (None, '=' | ':') => {
                word.text.push(character);
                word.prefix_len = word.text.len();
            }
            _ => word.text.push(character),
        }
        has_begun = true;
    }
    (words, word)
}

/// The option that a word names, and the value that the same word gives it.
fn option<'a>(command: &'a Command, word: &'a str) -> Option<(&'a Arg, Option<&'a str>)> {
    let mut arguments = command.get_arguments();
    if let Some(long) = word.strip_prefix("--") {
        let (name, value) = long.split_once('=').map_or((long, None), |(a, b)| (a, Some(b)));
        let is_named = |arg: &&Arg| {
            arg.get_long() == Some(name)
                || arg.get_all_aliases().unwrap_or_default().contains(&name)
        };
        return Some((arguments.find(is_named)?, value));
    }
    let mut letters = word.strip_prefix('-')?.chars();
    let short = letters.next()?;
    let value = Some(letters.as_str()).filter(|rest| !rest.is_empty());
    Some((arguments.find(|arg| arg.get_short() == Some(short))?, value))
}

/// The name that is being typed.
#[derive(Debug)]
pub(super) struct PartialName {
    pub(super) kind: NameKind,
    /// What precedes the name in its word, such as `--topic=`.
    pub(super) flag: String,
    /// The part of the name that has been typed.
    pub(super) start: String,
    /// The flags and values on the line that say which cluster to connect to.
    pub(super) connection: Vec<String>,
    /// The whole word at the cursor.
    word: Word,
}

impl PartialName {
    /// Finds the name that is being typed at the end of `line`, if there is one. `connect` defines
    /// the flags that choose a cluster.
    pub(super) fn at_end_of(line: &str, mut root: Command, connect: &Command) -> Option<Self> {
        root.build();
        let (words, word) = split(line);
        let is_connection_flag = |arg: &Arg| {
            connect.get_arguments().any(|connect_arg| connect_arg.get_id() == arg.get_id())
        };
        let mut command = &root;
        let mut path = Vec::new();
        let mut connection = Vec::new();
        let mut operands = 0;
        let mut has_options = true;
        // This is the option whose value is the next word.
        let mut pending = None;
        // A `PURLIN_` variable before the program's name may choose another cluster, so no names
        // are offered.
        if words
            .iter()
            .take_while(|text| text.contains('='))
            .any(|text| text.starts_with("PURLIN_"))
        {
            return None;
        }
        for text in words.iter().skip_while(|text| text.contains('=')).skip(1) {
            let named = option(command, text).filter(|_| has_options);
            if let Some(argument) = pending.take() {
                connection.extend(is_connection_flag(argument).then(|| text.clone()));
            } else if let Some((argument, value)) = named {
                connection.extend(is_connection_flag(argument).then(|| text.clone()));
                pending =
                    (value.is_none() && argument.get_action().takes_values()).then_some(argument);
            } else if has_options && text.starts_with('-') {
                has_options = text != "--";
            } else if let Some(subcommand) = command.find_subcommand(text) {
                command = subcommand;
                path.push(subcommand.get_name());
            } else {
                operands += 1;
            }
        }
        // These commands take names that are new, or that belong to another cluster or a backup.
        let takes_unlisted_names =
            matches!(path[..], ["topic" | "mirror", "create"] | ["cluster", "restore"]);
        if !command.get_arguments().any(is_connection_flag) || takes_unlisted_names {
            return None;
        }
        let (argument, start) = match pending {
            Some(argument) => (argument, word.text.as_str()),
            None if has_options && word.text.starts_with('-') => {
                let (argument, value) = option(command, &word.text)?;
                (argument, value?)
            }
            None => {
                let repeats = |arg: &&Arg| arg.get_num_args().is_some_and(|n| n.max_values() > 1);
                let last = command.get_positionals().last().filter(repeats);
                (command.get_positionals().nth(operands).or(last)?, word.text.as_str())
            }
        };
        let flag = word.text.strip_suffix(start)?.to_owned();
        Some(Self {
            kind: NameKind::of(argument)?,
            flag,
            start: start.to_owned(),
            connection,
            word,
        })
    }

    /// The text that bash has to insert to complete `name`. It is escaped here, because bash does
    /// not quote completions. Returns `None` if the word has an open quote, and the name has a
    /// character that is special inside that kind of quote.
    pub(super) fn for_bash(&self, name: &str) -> Option<String> {
        let whole = format!("{}{name}", self.flag);
        let rest = whole.get(self.word.prefix_len..)?;
        match self.word.quote {
            Some('\'') => (!rest.contains('\'')).then(|| rest.to_owned()),
            Some(_) => (!rest.contains(['"', '$', '`', '\\', '!'])).then(|| rest.to_owned()),
            None => {
                let mut escaped = String::new();
                for character in rest.chars() {
                    if character.is_ascii_punctuation() && !"._-/,+".contains(character)
                        || character == ' '
                    {
                        escaped.push('\\');
                    }
                    escaped.push(character);
                }
                Some(escaped)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ConnectionFlags;
    use super::*;
    use crate::Purlin;
    use clap::CommandFactory as _;

    fn partial(line: &str) -> Option<PartialName> {
        PartialName::at_end_of(
            &format!("purlin {line}"),
            Purlin::command(),
            &ConnectionFlags::command(),
        )
    }

    #[test]
    fn names_are_offered_wherever_a_command_takes_an_existing_one() {
        for (line, expected) in [
            ("topic delete ", Some((NameKind::Topic, ""))),
            ("topic delete a --yes or", Some((NameKind::Topic, "or"))),
            ("topic delete-records --before -3 o", Some((NameKind::Topic, "o"))),
            ("topic alter a ", None),
            ("topic create ", None),
            ("mirror create m --from b --topic ", None),
            ("topic del", None),
            ("topic delete --y", None),
            ("topic delete -b ", None),
            ("consume t -g bi", Some((NameKind::Group, "bi"))),
            ("consume t --group=bi", Some((NameKind::Group, "bi"))),
            ("group seek g --to latest -t ", Some((NameKind::Topic, ""))),
            ("group describe 'my g", Some((NameKind::Group, "my g"))),
            ("group describe -- -x", Some((NameKind::Group, "-x"))),
            ("acl add --user a --topic ", Some((NameKind::Topic, ""))),
            ("dev --topic ", None),
        ] {
            let found = partial(line);
            assert_eq!(found.as_ref().map(|name| (name.kind, &*name.start)), expected, "{line}");
        }
    }

    #[test]
    fn the_typed_flags_choose_the_cluster() {
        let found = partial("consume -n 1 -b h:1 --context=\"a b\" -X k=v ").expect("a topic");
        assert_eq!(found.connection, ["-b", "h:1", "--context=a b", "-X", "k=v"]);
    }

    #[test]
    fn bash_gets_the_rest_of_its_word_as_text() {
        for (flags, name, expected) in [
            ("-g ", "a $(b)", Some(r"a\ \$\(b\)")),
            ("--group=a", "ab", Some("ab")),
            ("-g a:", "a:b", Some("b")),
            ("-g 'a ", "a $b", Some("a $b")),
            ("-g \"a", "a$b", None),
        ] {
            let found = partial(&format!("consume t {flags}")).expect(flags);
            assert_eq!(found.for_bash(name).as_deref(), expected, "{flags}");
        }
    }
}
