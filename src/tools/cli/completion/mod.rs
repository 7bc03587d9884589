//! `purlin completion`. It prints a shell script that completes commands and flags itself, and that
//! runs `purlin completion --line` for the names of topics and groups.

mod line;

use clap::CommandFactory as _;
use clap_complete::Shell;
use line::{NameKind, PartialName};
use purlin_base::types::text::is_unprintable;
use purlin_client_core::Admin;
use purlin_terminal::connect::{Connect, block_on};
use purlin_terminal::failure::Failure;
use std::io::Write as _;
use std::time::Duration;

/// The timeout for listing names from the cluster, during which the user's shell is blocked.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// The exit code that tells the script to fall back to clap's generated completion.
const NOT_A_NAME: u8 = 1;

/// The addition to the bash script. Names go into `COMPREPLY` as they are, because `compgen` would
/// expand shell syntax in a topic or group name, which any Kafka client may have chosen.
const BASH: &str = r#"
_purlin_with_names() {
    local names name
    if ! names=$(purlin completion bash --line="${COMP_LINE:0:COMP_POINT}" 2>/dev/null </dev/null); then
        _purlin "$@"
        return
    fi
    COMPREPLY=()
    while IFS= read -r name; do
        [[ -n $name ]] && COMPREPLY+=("$name")
    done <<<"$names"
    compopt +o default +o bashdefault 2>/dev/null
    return 0
}
complete -F _purlin_with_names -o nosort -o bashdefault -o default purlin 2>/dev/null ||
    complete -F _purlin_with_names -o bashdefault -o default purlin
"#;

/// The replacement for the first line of the function `_purlin` in the zsh script.
const ZSH: &str = r#"_purlin() {
    local names
    if names=$(purlin completion zsh --line="${(j: :)words[1,CURRENT-1]} $QIPREFIX$PREFIX" 2>/dev/null </dev/null); then
        [[ -n $names ]] && compadd -- "${(@f)names}"
        return
    fi
"#;

/// The addition to the fish script.
const FISH: &str = r#"
function __fish_purlin_names
    set -l line (commandline --current-process --cut-at-cursor | string collect)
    set -g __fish_purlin_found (purlin completion fish --line="$line" 2>/dev/null </dev/null)
end
complete -c purlin -n __fish_purlin_names -f -a '$__fish_purlin_found'
complete -c purlin -n __fish_purlin_names -s t -l topic -s g -l group -x -a '$__fish_purlin_found'
"#;

/// Which shell.
#[derive(Debug, clap::Args)]
pub(super) struct CompletionArgs {
    /// The shell, for instance: purlin completion bash > /etc/bash_completion.d/purlin
    #[arg(value_enum)]
    shell: Shell,
    /// Print the names that complete this command line
    #[arg(long, hide = true)]
    line: Option<String>,
}

/// The flags of the typed command that choose its cluster.
#[derive(Debug, clap::Parser)]
struct ConnectionFlags {
    #[command(flatten)]
    connect: Connect,
}

/// Prints the completion script, or with `--line` the matching names. Returns the exit code.
pub(super) fn run(args: &CompletionArgs, purlin: clap::Command) -> Result<u8, Failure> {
    let text = match &args.line {
        None => script(args.shell, purlin),
        Some(line) => match PartialName::at_end_of(line, purlin, &ConnectionFlags::command()) {
            Some(partial) => candidates(&partial, args.shell),
            None => return Ok(NOT_A_NAME),
        },
    };
    std::io::stdout().lock().write_all(text.as_bytes())?;
    Ok(0)
}

fn script(shell: Shell, mut purlin: clap::Command) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut purlin, "purlin", &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    match shell {
        Shell::Bash => script + BASH,
        Shell::Zsh => script.replacen("_purlin() {\n", ZSH, 1),
        Shell::Fish => script + FISH,
        _ => script,
    }
}

/// The matching names, one per line. The list is empty if the cluster cannot be queried.
fn candidates(partial: &PartialName, shell: Shell) -> String {
    let lookup = async {
        tokio::time::timeout(LOOKUP_MAX, names(partial)).await.unwrap_or_else(|_| Ok(Vec::new()))
    };
    let mut names = block_on(lookup).unwrap_or_default();
    let shows_internal = partial.start.starts_with('_');
    names.retain(|name| {
        name.starts_with(&partial.start)
            && (shows_internal || !name.starts_with("__"))
            && !name.contains(is_unprintable)
    });
    let word = |name: &String| match shell {
        Shell::Bash => partial.for_bash(name),
        Shell::Zsh => Some(format!("{}{name}", partial.flag)),
        _ => Some(name.clone()),
    };
    names.iter().filter_map(word).map(|word| word + "\n").collect()
}

/// Lists all topics or all groups of the cluster that the typed command would connect to.
async fn names(partial: &PartialName) -> Result<Vec<String>, Failure> {
    let words = ["purlin"].into_iter().chain(partial.connection.iter().map(String::as_str));
    let flags: ConnectionFlags = super::paths::parse(words.map(Into::into).collect())
        .map_err(|error| Failure::Usage(error.to_string()))?;
    let admin = Admin::new(flags.connect.first_responding_cluster().await?);
    Ok(match partial.kind {
        NameKind::Topic => admin.all_topics().await?.topics.into_keys().collect(),
        NameKind::Group => {
            admin.list_groups().await?.into_iter().map(|listing| listing.group).collect()
        }
    })
}
