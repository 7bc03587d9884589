//! Splits shell text into simple commands. Nothing is expanded: a variable keeps its `$`.

use std::iter::Peekable;
use std::str::Chars;

/// A command without its quotes and redirections.
#[derive(Default)]
pub(super) struct SimpleCommand {
    /// The number of the line on which the command begins.
    pub(super) line: usize,
    pub(super) words: Vec<String>,
}

/// The commands of a text that begins on `line`, including those inside `$(…)`.
pub(super) fn commands(text: &str, line: usize) -> Vec<SimpleCommand> {
    let mut lexer = Lexer { rest: text.chars().peekable(), line, commands: Vec::new() };
    lexer.list(false);
    lexer.commands
}

struct Lexer<'a> {
    /// The text that has not been read yet.
    rest: Peekable<Chars<'a>>,
    line: usize,
    commands: Vec<SimpleCommand>,
}

impl Lexer<'_> {
    fn take_if(&mut self, predicate: impl Fn(char) -> bool) -> Option<char> {
        let letter = self.rest.next_if(|letter| predicate(*letter))?;
        self.line += usize::from(letter == '\n');
        Some(letter)
    }

    fn skip(&mut self, predicate: impl Fn(char) -> bool + Copy) {
        while self.take_if(predicate).is_some() {}
    }

    /// Adds the commands that follow to `commands`. It reads to the end of the text or, if
    /// `nested`, to the closing parenthesis.
    fn list(&mut self, nested: bool) {
        let mut command = SimpleCommand::default();
        while let Some(letter) = self.rest.peek().copied() {
            match letter {
                ' ' | '\t' => self.skip(|next| next == letter),
                '#' => self.skip(|next| next != '\n'),
                '<' | '>' => {
                    self.skip(|next| "<>& ".contains(next));
                    if self.take_if(|next| next == '(').is_some() {
                        self.list(true);
                        command.words.push("$PIPE".to_owned());
                    } else {
                        self.word();
                    }
                }
                '\n' | ';' | '|' | '&' | '(' | ')' => {
                    self.take_if(|_| true);
                    self.commands.push(std::mem::take(&mut command));
                    match letter {
                        '(' => self.list(true),
                        ')' if nested => return,
                        _ => {}
                    }
                }
                _ => {
                    if command.words.is_empty() {
                        command.line = self.line;
                    }
                    command.words.extend(self.word());
                }
            }
        }
        self.commands.push(command);
    }

    /// The next word, or `None` for a line continuation or the descriptor of `2>file`.
    fn word(&mut self) -> Option<String> {
        let mut word = String::new();
        let mut quote: Option<char> = None;
        let mut was_quoted = false;
        while let Some(letter) =
            self.take_if(move |next| quote.is_some() || !" \t\n;|&()<>".contains(next))
        {
            match (letter, quote) {
                _ if quote == Some(letter) => quote = None,
                (_, Some('\'')) => word.push(letter),
                ('\'' | '"', None) => {
                    quote = Some(letter);
                    was_quoted = true;
                }
                ('\\', _) => word.extend(self.take_if(|_| true).filter(|next| *next != '\n')),
                _ => {
                    word.push(letter);
                    if letter == '$' && self.take_if(|next| next == '(').is_some() {
                        self.list(true);
                    }
                }
            }
        }
        let is_descriptor = word.parse::<u8>().is_ok() && self.rest.peek() == Some(&'>');
        (was_quoted || !(word.is_empty() || is_descriptor)).then_some(word)
    }
}

/// Shell keywords and wrapper programs that may precede a command. Each entry has their names,
/// their flags that take a value, and the number of operands before the command.
const PREFIXES: &[(&str, &str, usize)] = &[
    ("if then elif else while until do ! { time exec nohup", "", 0),
    ("sudo env", "-u -g", 0),
    ("watch xargs", "-n -I", 0),
    ("timeout", "-s -k", 1),
    ("ssh", "-i -l -o -p -J -L", 1),
    ("sh bash", "-o", 0),
];

/// The words from the program's name on, without assignments and prefixes such as `sudo -u purlin`.
pub(super) fn without_prefixes(words: &[String]) -> &[String] {
    let Some((first, mut rest)) = words.split_first() else { return words };
    if first.split_once('=').is_some_and(|(name, _)| !name.contains(' ')) {
        return without_prefixes(rest);
    }
    let has = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);
    let Some(&(_, value_flags, operands)) = PREFIXES.iter().find(|(names, ..)| has(names, first))
    else {
        return words;
    };
    while let Some(flag) = rest.first().filter(|word| word.starts_with('-')) {
        rest = rest.get(1 + usize::from(has(value_flags, flag))..).unwrap_or_default();
    }
    without_prefixes(rest.get(operands..).unwrap_or_default())
}
