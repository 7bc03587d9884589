//! Extracts the commands that the error message of a refused `purlin` command recommends, so that
//! the torture test can run them as an operator would.

/// Advice that contains one of these phrases is not followed, because it would run a node or give
/// up records.
const IGNORED_COMMANDS: [&str; 6] =
    ["node init", "node join", "node start", "node recover", "--unclean", "acknowledge"];

/// Returns the commands that the error message `refusal` advises, without the word `purlin`: those
/// in backticks, and those that follow `try:`. The placeholder `N` becomes `replicas`.
pub(super) fn commands(refusal: &str, replicas: usize) -> Vec<String> {
    let quoted = refusal.split('`').skip(1).step_by(2);
    let next = refusal.split_once("try: ").map_or("", |(_, next)| next);
    let clauses = next.split([';', '\n']);
    let plain = clauses.filter_map(|clause| clause.trim().split(", ").next());
    let replicas = replicas.to_string();
    let mut commands = Vec::new();
    for text in quoted.chain(plain).filter_map(|text| text.strip_prefix("purlin ")) {
        let words =
            text.split_whitespace().map(|word| if word == "N" { replicas.as_str() } else { word });
        let command = words.collect::<Vec<_>>().join(" ");
        if !commands.contains(&command)
            && !IGNORED_COMMANDS.iter().any(|phrase| command.contains(phrase))
        {
            commands.push(command);
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::commands;

    #[test]
    fn quoted_commands_and_next_steps_are_followed() {
        let refusal = "error: lower it with `purlin topic alter t -r N`\n  try: purlin partition \
            reassign t --to 1,2, so that it moves; purlin cluster health\n";
        let expected = ["topic alter t -r 2", "partition reassign t --to 1,2", "cluster health"];
        assert_eq!(commands(refusal, 2), expected);
    }

    #[test]
    fn an_alternative_is_not_followed() {
        assert_eq!(commands("try: purlin a; purlin b; or purlin c", 2), ["a", "b"]);
    }

    #[test]
    fn asides_and_losses_are_not_followed() {
        let refusal = "error: `acks` (to go back: purlin node drain 3 --undo)\n  \
            try: purlin partition elect t --unclean; or `purlin node recover`\n";
        assert!(commands(refusal, 2).is_empty());
    }
}
