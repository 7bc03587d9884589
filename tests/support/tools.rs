//! Third-party clients, which `tests/interop/clients/install` fetches into a cache outside the checkout.
//! System packages are installed by `tests/tier`; a test that lacks one fails and names it.

use super::paths;
use super::shell::{on_path, run_well};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

/// Finds `program`, which is in the Debian `package`.
///
/// # Errors
/// When it is absent; the text names it and says what to do.
pub fn program(program: &str, package: &str) -> Result<PathBuf, String> {
    if on_path(program) {
        return Ok(PathBuf::from(program));
    }
    Err(format!("`{program}` is missing: use tests/tier, or `apt-get install {package}`"))
}

/// Installs a tool unless the cache has it, and returns its path.
fn install(words: &[&str]) -> Result<String, String> {
    // Even with a full cache, the script starts several programs.
    static KNOWN: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let tool = words.join(" ");
    if let Some(path) = KNOWN.lock().expect("not poisoned").get(&tool) {
        return Ok(path.clone());
    }
    let mut script = Command::new(paths::tests().join("interop/clients/install"));
    let output = run_well(script.args(words), Duration::from_secs(900))?;
    let path = output.text().trim_end().to_owned();
    KNOWN.lock().expect("not poisoned").insert(tool, path.clone());
    Ok(path)
}

/// kcat, Debian's package.
///
/// # Errors
/// When it can't be had.
pub fn kcat() -> Result<PathBuf, String> {
    program("kcat", "kcat")
}

/// Apache Kafka's own tools: the class path of the jars.
///
/// # Errors
/// When Java, Maven or the jars can't be had.
pub fn kafka_jars() -> Result<String, String> {
    install(&["kafka"])
}

/// A directory in `tests` with its own `pom.xml`: the class path of its dependencies
/// and its compiled Java files.
///
/// # Errors
/// When Java, Maven or a dependency is unavailable, or a file does not compile.
pub fn maven_project(directory: &str) -> Result<String, String> {
    install(&["maven", directory])
}

/// The plain collector, the cheap compiler, no verification of the pinned jars, and no counters.
pub(crate) const START_FAST: [&str; 5] = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-XX:-UsePerfData",
];

/// `java` for programs that live for seconds: starting is most of what they do.
pub fn java() -> Command {
    let mut command = Command::new("java");
    // The log would tell of an archive that cannot be used.
    command.args(START_FAST).args(["-Xlog:disable", "-Xshare:auto"]);
    // The archive only saves time. A caller that needs the jars reports their absence.
    if let Ok(archive) = install(&["class-archive"]) {
        command.arg(format!("-XX:SharedArchiveFile={archive}"));
    }
    command
}

/// kafka-python with its codecs: the interpreter of a virtual environment that has them.
///
/// # Errors
/// When Python or the packages can't be had.
pub fn kafka_python() -> Result<PathBuf, String> {
    install(&["python"]).map(PathBuf::from)
}

/// kafkajs with its codecs: the folder that holds `node_modules`.
///
/// # Errors
/// When Node or the packages can't be had.
pub fn kafkajs() -> Result<PathBuf, String> {
    install(&["node"]).map(PathBuf::from)
}

/// A Java program of ours in `tests/interop/clients`: the class path that has it and the jars.
///
/// # Errors
/// When the jars or a compiler can't be had.
pub fn java_program(file: &str) -> Result<String, String> {
    install(&["java", file])
}

/// The franz-go member of `tests/interop/clients/groups`: the program.
///
/// # Errors
/// When Go or the modules can't be had.
pub fn franz_go() -> Result<PathBuf, String> {
    franz_go_program("member", "groups/franz")
}

/// Builds a Go file or directory in `tests/interop/clients` with the franz-go that `groups/franz` pins.
///
/// # Errors
/// When Go or the modules are unavailable.
pub fn franz_go_program(name: &str, main: &str) -> Result<PathBuf, String> {
    install(&["go", name, main]).map(PathBuf::from)
}

/// The program `weed`.
///
/// # Errors
/// When it is neither on the path nor available from conda-forge.
pub fn seaweedfs() -> Result<PathBuf, String> {
    install(&["seaweedfs"]).map(PathBuf::from)
}

/// A data directory as `initdb` leaves it, to be copied. If the caller is root, `nobody` owns it.
///
/// # Errors
/// When `initdb` fails.
pub fn postgres_template(initdb: &Path) -> Result<PathBuf, String> {
    install(&["postgres", &initdb.to_string_lossy()]).map(PathBuf::from)
}
