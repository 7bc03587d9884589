//! Apache Kafka's programs, by class name.

use crate::common::shell::{Guard, Output};
use crate::common::tools::{self, kafka_jars};
use std::cell::RefCell;
use std::io::{Error, ErrorKind, Read, Write as _};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

/// How long one call of a tool may take.
const TOOL_LIMIT: Duration = Duration::from_secs(180);

/// The console consumer.
pub const CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";

/// The console producer.
pub const PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";

/// A consumer that is told to end when nothing comes logs that as an error.
const SMALL_AND_QUIET: [&str; 2] = ["-Xmx256m", "-Dlog4j2.level=OFF"];

/// `java … CLASS`, ready for arguments.
///
/// # Errors
/// When Java or the jars can't be had.
pub fn java(class: &str) -> Result<Command, String> {
    let jars = kafka_jars()?;
    let mut command = tools::java();
    command.args(SMALL_AND_QUIET).args(["-cp", &jars, class]);
    Ok(command)
}

/// A JVM that runs one tool after the other (`Toolbox.java`).
struct Toolbox {
    java: Guard,
    responses: mpsc::Receiver<Output>,
}

thread_local! {
    /// One for each test: they run beside one another, and a tool has a whole JVM to itself.
    static TOOLBOX: RefCell<Option<Toolbox>> = const { RefCell::new(None) };
}

impl Toolbox {
    fn start() -> Result<Self, String> {
        let path = tools::java_program("conformance/Toolbox.java")?;
        let mut command = tools::java();
        command.args(SMALL_AND_QUIET).args(["-cp", &path, "Toolbox"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut java = Guard(command.spawn().map_err(|error| format!("{command:?}: {error}"))?);
        let mut stdout = java.0.stdout.take().ok_or("stdout is not piped")?;
        // There is one answer at a time.
        let (sender, responses) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            // It ends with the JVM.
            while let Ok(response) = read_response(&mut stdout) {
                if sender.send(response).is_err() {
                    break;
                }
            }
        });
        Ok(Self { java, responses })
    }

    fn run(&mut self, class: &str, arguments: &[&str]) -> Result<Output, String> {
        let words = [&[class], arguments].concat();
        let mut order = Vec::from((words.len() as u32).to_be_bytes());
        for word in words {
            order.extend((word.len() as u32).to_be_bytes());
            order.extend(word.as_bytes());
        }
        let stdin = self.java.0.stdin.as_mut().ok_or("stdin is not piped")?;
        stdin.write_all(&order).and_then(|()| stdin.flush()).map_err(|error| error.to_string())?;
        self.responses.recv_timeout(TOOL_LIMIT).map_err(|error| error.to_string())
    }
}

fn read_response(from: &mut impl Read) -> Result<Output, Error> {
    let number = |from: &mut dyn Read| {
        let mut bytes = [0; 4];
        from.read_exact(&mut bytes).map(|()| i32::from_be_bytes(bytes))
    };
    let code = number(from)?;
    let mut text = || {
        let length =
            usize::try_from(number(from)?).map_err(|_| Error::from(ErrorKind::InvalidData))?;
        let mut bytes = vec![0; length];
        from.read_exact(&mut bytes).map(|()| bytes)
    };
    let (stdout, stderr) = (text()?, text()?);
    Ok(Output { success: code == 0, code, stdout, stderr })
}

fn in_toolbox(class: &str, arguments: &[&str]) -> Result<Output, String> {
    TOOLBOX.with_borrow_mut(|toolbox| {
        if toolbox.is_none() {
            *toolbox = Some(Toolbox::start()?);
        }
        toolbox.as_mut().ok_or("just started")?.run(class, arguments)
    })
}

/// Runs a tool; what it said, and whether it ended well. The arguments may end with `<` and a file.
pub fn tool(class: &str, arguments: &[&str]) -> Output {
    in_toolbox(class, arguments).unwrap_or_else(|error| panic!("{class} {arguments:?}: {error}"))
}

/// Runs a tool that handles records, which may contain any word, and returns its standard output.
///
/// # Errors
/// When the tool fails or does not end.
pub fn tool_output(class: &str, arguments: &[&str]) -> Result<String, String> {
    let output = in_toolbox(class, arguments)?;
    if output.success {
        return Ok(output.text());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("{class} {arguments:?} ended with {}:\n{said}", output.code))
}

/// Runs a tool that has to end well, and gives what it said.
pub fn tool_well(class: &str, arguments: &[&str]) -> String {
    let output = tool(class, arguments);
    let said = output.all();
    assert!(output.success, "{class} {arguments:?} ended with {}:\n{said}", output.code);
    for bad in ["Exception", "ERROR", "Error while"] {
        assert!(!said.contains(bad), "{class} {arguments:?} complains:\n{said}");
    }
    said
}
