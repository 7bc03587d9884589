//! `node.toml`: the saved settings, each with a comment that names its origin, such as a flag or a
//! file.
//!
//! A node must be able to roll back to the previous release, which rejects unknown keys. So
//! whatever that release does not know is written as comments: the origins, and the settings that
//! were added since.

use super::layer::{Layer, Origin, Setting, excerpt, is_known};
use super::{Error, file, released};
use purlin_base::ordered::CollectTree as _;
use std::fmt::Write as _;
use std::path::Path;

const HEADER: &str = "\
# Saved settings of this node. Flags, PURLIN_* variables and a --config file override them.
# You may edit the values. A start or reload with --config rewrites this file, and replaces
# the lines marked `from file`. Lines that begin with `#+` are settings too, hidden in case of a rollback.
";

/// Begins the line of a setting that the previous release does not know.
const HIDDEN: &str = "#+ ";

/// The comment that ends a setting's line, for each origin.
const NOTES: [(Origin, &str); 5] = [
    (Origin::Flag, "# from flag"),
    (Origin::Variable, "# from environment"),
    (Origin::Kafka, "# from Kafka's variables"),
    (Origin::File, "# from file"),
    (Origin::Default, "# default"),
];

/// The text of the file.
pub(super) fn render<'a>(settings: impl Iterator<Item = (&'a str, &'a str, Origin)>) -> String {
    let mut text = HEADER.to_owned();
    for (key, value, origin) in settings {
        let prefix = if released::accepts(key) { "" } else { HIDDEN };
        let key = if key.contains('.') { quoted(key) } else { key.to_owned() };
        let _ = write!(text, "{prefix}{key} = {}", quoted(value));
        if let Some((_, note)) = NOTES.iter().find(|(noted, _)| *noted == origin) {
            let _ = write!(text, " {note}");
        }
        text.push('\n');
    }
    text
}

/// A TOML string on one line. It is written as JSON, whose escapes are valid in TOML. DEL is
/// escaped too, because TOML forbids it raw.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

/// Reads the file. A key on a `#+` line that is not among the known `names` is from a later
/// release, and is skipped.
pub(super) fn read(
    path: &Path,
    names: &[&str],
    warnings: &mut Vec<String>,
) -> Result<Layer, Error> {
    let text = file::read_text(path)?;
    let source_name = path.display().to_string();
    let setting =
        |value| Setting { saved: true, ..Setting::new(value, &source_name, Origin::Unknown) };
    let entries = file::parse_toml(&text).map_err(|reason| file::syntax_error(path, reason))?;
    let mut layer: Layer =
        entries.into_iter().map(|(key, value)| (key, setting(value))).collect_tree();
    for (index, line) in text.lines().enumerate() {
        let hidden = line.strip_prefix(HIDDEN);
        let note = NOTES.iter().find(|(_, note)| line.trim_end().ends_with(note));
        let origin = note.map_or(Origin::Unknown, |(origin, _)| *origin);
        match (hidden, file::parse_toml(hidden.unwrap_or(line))) {
            (Some(_), Err(_)) => {
                let reason = format!("line {} is not valid TOML after its `#+`", index + 1);
                return Err(file::syntax_error(path, reason));
            }
            (Some(_), Ok(entries)) => {
                for (key, value) in entries {
                    if is_known(&key, names) {
                        layer.entry(key).or_insert(Setting { origin, ..setting(value) });
                    } else {
                        let key = excerpt(&key);
                        warnings.push(format!("ignoring unknown setting '{key}' in {source_name}"));
                    }
                }
            }
            (None, entries) => {
                for (key, _) in entries.unwrap_or_default() {
                    layer.entry(key).and_modify(|setting| setting.origin = origin);
                }
            }
        }
    }
    Ok(layer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_keys_are_hidden_and_any_hidden_key_is_read() {
        let names = ["purlin.http.allowed.hosts", "purlin.scrub.bytes.per.second", "super.users"];
        let mut text = render(names[..2].iter().map(|name| (*name, "7", Origin::Flag)));
        let plain = file::parse_toml(&text).expect("TOML");
        assert_eq!(plain, [(names[1].to_owned(), "7".to_owned())]);

        // Earlier releases have hidden more keys.
        text.push_str("#+ \"super.users\" = \"7\" # from flag\n");
        let folder = tempfile::tempdir().expect("temporary directory");
        let path = folder.path().join("node.toml");
        std::fs::write(&path, text).expect("written");
        let layer = read(&path, &names, &mut Vec::new()).expect("read");
        for name in names {
            assert_eq!(layer[name].value, "7", "{name}");
            assert_eq!(layer[name].origin, Origin::Flag, "{name}");
        }
    }
}
