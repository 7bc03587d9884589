//! Checks the `purlin` commands of the manual and of the help against the parser. None is run.
//!
//! A command in a code block must be complete, unless it has an ellipsis. Inline code (a "mention")
//! may leave out required arguments. A variable or an UPPERCASE placeholder stands for any value.

mod markdown;
mod parser;
mod shell;

use clap::Command;
use parser::PARSER;
use std::path::{Path, PathBuf};

/// The commands that change nothing, and so need no example.
const READ_ONLY: &[&str] = &[
    "acl check",
    "acl list",
    "cluster config get",
    "cluster describe",
    "cluster health",
    "cluster upgrade status",
    "completion",
    "config check",
    "config java",
    "config show",
    "connect check",
    "connect describe",
    "connect list",
    "context list",
    "group describe",
    "group list",
    "log dump",
    "log export",
    "log verify",
    "mirror describe",
    "mirror list",
    "mirror verify",
    "node ca show",
    "node list",
    "partition reassignments",
    "quota list",
    "schema check",
    "schema diff",
    "schema list",
    "schema show",
    "topic describe",
    "topic list",
    "torture check",
    "txn describe",
    "txn list",
    "user list",
];

/// The result of checking the commands in some texts.
#[derive(Default)]
struct Findings {
    /// How many commands were given to the parser.
    checked: usize,
    errors: Vec<String>,
}

impl Findings {
    fn check_page(&mut self, name: &str, page: &str) {
        for snippet in markdown::snippets(page) {
            self.check_shell(name, &snippet.text, snippet.line, snippet.is_mention);
        }
    }

    fn check_shell(&mut self, name: &str, text: &str, first_line: usize, is_mention: bool) {
        for (line, args) in parser::calls(text, first_line) {
            self.checked += 1;
            if let Some(parse_error) = parser::parse_error(&args, is_mention) {
                self.errors
                    .push(format!("{name}:{line}: `purlin {}`: {parse_error}", args.join(" ")));
            }
        }
    }

    /// Asserts that all commands parse, and that at least `minimum` were found.
    fn assert_clean(&self, minimum: usize) {
        assert!(self.errors.is_empty(), "The parser refuses:\n  {}\n", self.errors.join("\n  "));
        assert!(self.checked >= minimum, "only {} commands were found", self.checked);
    }
}

fn collect_markdown_pages(folder: &Path, pages: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder of the manual") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            collect_markdown_pages(&path, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
}

/// Lists `command` and all its subcommands that are not hidden, each with its full name, such as
/// `topic create`.
fn command_tree<'a>(name: &str, command: &'a Command) -> Vec<(String, &'a Command)> {
    let mut commands = vec![(name.to_owned(), command)];
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        commands.extend(command_tree(
            format!("{name} {}", subcommand.get_name()).trim_start(),
            subcommand,
        ));
    }
    commands
}

/// The help text that follows the command's flags. If that has the heading `Examples:`, only what
/// follows the heading is returned.
fn examples(command: &Command) -> String {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    text.rsplit("Examples:\n").next().unwrap_or_default().to_owned()
}

#[test]
fn every_command_in_the_manual_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut pages = vec![root.join("README.md")];
    collect_markdown_pages(&root.join("docs"), &mut pages);
    pages.sort();
    let mut findings = Findings::default();
    for page in pages {
        let name = page.strip_prefix(&root).expect("below the root").display().to_string();
        findings.check_page(&name, &std::fs::read_to_string(&page).expect("a readable page"));
    }
    findings.assert_clean(300);
}

#[test]
fn every_command_in_the_help_parses() {
    let mut findings = Findings::default();
    for (name, command) in command_tree("", &PARSER) {
        findings.check_shell(&format!("examples of `{name}`"), &examples(command), 1, false);
        let flags = command.get_arguments().flat_map(|arg| [arg.get_help(), arg.get_long_help()]);
        for text in flags.chain([command.get_about(), command.get_after_help()]).flatten() {
            // The help also mentions commands without the program's name, so `purlin` is inserted
            // to have those checked too.
            let text = PARSER.get_subcommands().fold(text.to_string(), |text, top| {
                let top = top.get_name();
                text.replace(&format!("`{top} "), &format!("`purlin {top} "))
            });
            findings.check_page(&format!("help of `{name}`"), &text);
        }
    }
    findings.assert_clean(100);
}

#[test]
fn every_command_that_changes_something_has_an_example() {
    let commands = command_tree("", &PARSER);
    let mut errors = Vec::new();
    for (name, command) in &commands {
        let words: Vec<String> = name.split(' ').map(str::to_owned).collect();
        let calls = parser::calls(&examples(command), 1);
        let is_exempt = command.is_subcommand_required_set() || READ_ONLY.contains(&name.as_str());
        if !is_exempt && !calls.iter().any(|(_, args)| args.starts_with(&words)) {
            errors
                .push(format!("`{name}`: add an example to `after_help`, or list it in READ_ONLY"));
        }
    }
    for listed in READ_ONLY {
        if !commands.iter().any(|(name, _)| name == listed) {
            errors.push(format!("`{listed}` is in READ_ONLY, but is not a command"));
        }
    }
    assert!(errors.is_empty(), "\n  {}\n", errors.join("\n  "));
}

#[test]
fn the_top_help_leads_to_backup_restore_and_upgrade() {
    let help = Command::clone(&PARSER).render_long_help().to_string();
    for name in ["backup", "restore", "upgrade"] {
        assert!(help.contains(&format!("purlin cluster {name}")), "{help}");
    }
}

fn findings_of(page: &str) -> Findings {
    let mut findings = Findings::default();
    findings.check_page("page", page);
    findings
}

#[test]
fn a_planted_flag_is_found_wherever_a_command_stands() {
    for (line, page) in [
        (2, "```sh\npurlin topic list FLAG # it's a comment\n```"),
        (2, "```sh\npurlin topic list \\\n  FLAG >out 2>&1 &\n```"),
        (3, "```sh\necho 'a\nb' | purlin topic list FLAG | wc -l\n```"),
        (2, "```sh\nA=1 sudo -u purlin /usr/bin/purlin topic list -b \"$B\" FLAG\n```"),
        (2, "```sh\nssh -p 22 node1 'sudo purlin topic list FLAG'\n```"),
        (2, "```sh\nuntil timeout 5 purlin topic list FLAG; do sleep 1; done\n```"),
        (2, "```sh\nnames=\"$(purlin topic list FLAG)\"\n```"),
        (2, "```sh\nkubectl exec purlin-0 -c purlin -- purlin topic list FLAG\n```"),
        (2, "```sh\ndocker exec broker purlin topic list FLAG\n```"),
        (2, "```sh\npurlin dev -- purlin topic list FLAG\n```"),
        (2, "```sh\npurlin topic \"$1\" FLAG\n```"),
        (2, "```sh\npurlin topic list $LOGIN FLAG\n```"),
        (5, "```sh\ncat <<'END'\nit's text\nEND\npurlin topic list FLAG\n```"),
        (3, "  ```console\n  $ true |\n  > purlin topic list FLAG\n  purlin prints this\n  ```"),
        (2, "```ini\nExecStart=/usr/bin/purlin topic list FLAG\n```"),
        (4, "Title\n\nAfter `this`,\nrun `purlin topic\nlist FLAG`."),
        (1, "| `purlin topic list -o FORMAT FLAG \\| wc -l` |"),
    ] {
        findings_of(&page.replace("FLAG", "--internal")).assert_clean(1);
        let errors = findings_of(&page.replace("FLAG", "--planted")).errors;
        assert_eq!(errors.len(), 1, "{page}: {errors:?}");
        assert!(errors[0].starts_with(&format!("page:{line}: ")), "{page}: {errors:?}");
    }
}

#[test]
fn wrong_commands_are_all_reported_in_blocks_and_inline() {
    for command in [
        "purlin topics list",
        "sudo purlin topic make logs",
        "purlin produce logs -i json",
        "purlin node drain two",
        "purlin node drain NODE -o yaml",
        "purlin topic list extra",
        "purlin consume logs --from-beginning --offset 3",
    ] {
        let errors = findings_of(&format!("`{command}`\n```sh\n{command}\n```")).errors;
        assert_eq!(errors.len(), 2, "{command}: {errors:?}");
    }
}

#[test]
fn only_a_mention_may_be_incomplete() {
    for command in ["purlin topic", "purlin topic create", "purlin cluster restore DIR --at"] {
        findings_of(&format!("`{command}`")).assert_clean(1);
        assert_eq!(findings_of(&format!("```sh\n{command}\n```")).errors.len(), 1, "{command}");
    }
}

#[test]
fn other_uses_of_the_name_are_not_commands() {
    let page =
        "`purlin 0.1.0`\n```sh\nsudo journalctl -u purlin -f\nhelm install purlin ./purlin\n```";
    assert_eq!(findings_of(page).checked, 0);
}
