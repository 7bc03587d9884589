//! Fetches third-party clients from their registries into `target/conformance`. System packages
//! are installed by `tests/tier`; a test that lacks one fails and names it.

use super::paths;
use super::shell::{on_path, run, run_well};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

/// Where fetched clients live; a second run finds them there.
pub fn home() -> PathBuf {
    paths::target().join("conformance")
}

fn source(name: &str) -> PathBuf {
    paths::tests().join("clients").join(name)
}

/// One installation at a time: mvn, pip and npm each want that.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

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

/// Runs `install` unless it ran before with the same `recipe`.
fn once(
    folder: &Path,
    recipe: &str,
    install: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let stamp = folder.join("installed");
    if std::fs::read_to_string(&stamp).is_ok_and(|last| last == recipe) {
        return Ok(());
    }
    // What an interrupted or older installation left is no use.
    let _ = std::fs::remove_dir_all(folder);
    std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    install()?;
    std::fs::write(&stamp, recipe).map_err(|error| format!("{}: {error}", stamp.display()))
}

fn recipe(name: &str) -> Result<String, String> {
    std::fs::read_to_string(source(name)).map_err(|error| format!("tests/clients/{name}: {error}"))
}

/// kcat, Debian's package.
///
/// # Errors
/// When it can't be had.
pub fn kcat() -> Result<PathBuf, String> {
    let _one = ONE_AT_A_TIME.lock();
    program("kcat", "kcat")
}

/// Apache Kafka's own tools: the class path of the jars.
///
/// # Errors
/// When Java, Maven or the jars can't be had.
pub fn kafka_jars() -> Result<String, String> {
    let _one = ONE_AT_A_TIME.lock();
    program("java", "default-jre-headless")?;
    let folder = home().join("java");
    let pom = recipe("pom.xml")?;
    let jars = format!("{}/*", folder.join("jars").display());
    once(&folder, &pom, || {
        fetch_jars(&folder, &pom).map_err(|error| {
            format!("Apache Kafka's jars can't be had from Maven Central: {error}")
        })?;
        archive_classes(&jars);
        Ok(())
    })?;
    Ok(jars)
}

/// Copies the dependencies of `pom` to `folder/jars`.
fn fetch_jars(folder: &Path, pom: &str) -> Result<(), String> {
    program("mvn", "maven")?;
    std::fs::write(folder.join("pom.xml"), pom).map_err(|error| error.to_string())?;
    let mut maven = Command::new("mvn");
    maven.current_dir(folder).args(["-q", "-B", "dependency:copy-dependencies"]);
    maven.arg(format!("-DoutputDirectory={}", folder.join("jars").display()));
    run_well(&mut maven, Duration::from_secs(600)).map(drop)
}

/// A directory in `tests` with its own `pom.xml`: the class path of its dependencies
/// and its compiled Java files.
///
/// # Errors
/// When Java, Maven or a dependency is unavailable, or a file does not compile.
pub fn maven_project(directory: &str) -> Result<String, String> {
    let _one = ONE_AT_A_TIME.lock();
    program("java", "default-jre-headless")?;
    let project = paths::tests().join(directory);
    let pom = std::fs::read_to_string(project.join("pom.xml"))
        .map_err(|error| format!("tests/{directory}/pom.xml: {error}"))?;
    let folder = home().join(directory);
    once(&folder, &pom, || fetch_jars(&folder, &pom))?;
    let (jars, classes) = (format!("{}/jars/*", folder.display()), folder.join("classes"));
    let entries = std::fs::read_dir(project).map_err(|error| error.to_string())?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "java"));
    files.sort();
    if !files.is_empty() {
        let wanted: Result<String, _> = files.iter().map(std::fs::read_to_string).collect();
        once(&classes, &wanted.map_err(|error| error.to_string())?, || {
            program("javac", "default-jdk-headless")?;
            let mut compiler = Command::new("javac");
            compiler.args(["-proc:none", "-cp", &jars, "-d"]).arg(&classes).args(&files);
            run_well(&mut compiler, Duration::from_secs(300)).map(drop)
        })?;
    }
    Ok(format!("{jars}:{}", classes.display()))
}

fn archive() -> PathBuf {
    home().join("java/classes.jsa")
}

/// Keeps the classes that a consumer loads, ready to run. Without that the tools start more slowly.
fn archive_classes(jars: &str) {
    let mut java = Command::new("java");
    java.args(START_FAST).arg(format!("-XX:ArchiveClassesAtExit={}", archive().display()));
    java.args(["-Dlog4j2.level=OFF", "-cp", jars]);
    java.args(["org.apache.kafka.tools.consumer.ConsoleConsumer", "--topic", "none"]);
    // Nobody is there: it tries for as long as it may, and ends.
    java.args(["--bootstrap-server", "127.0.0.1:1", "--timeout-ms", "500"]);
    drop(run(&mut java, Duration::from_secs(60)));
}

/// The plain collector, the cheap compiler, and no word about an archive that cannot be used.
const START_FAST: [&str; 3] = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xlog:disable"];

/// `java` for programs that live for seconds: starting is most of what they do.
pub fn java() -> Command {
    let mut command = Command::new("java");
    command.args(START_FAST).arg("-Xshare:auto");
    command.arg(format!("-XX:SharedArchiveFile={}", archive().display()));
    command
}

/// kafka-python with its codecs: the interpreter of a virtual environment that has them.
///
/// # Errors
/// When Python or the packages can't be had.
pub fn kafka_python() -> Result<PathBuf, String> {
    let _one = ONE_AT_A_TIME.lock();
    program("python3", "python3")?;
    let folder = home().join("python");
    let wanted = recipe("requirements.txt")?;
    let python = folder.join("venv/bin/python");
    once(&folder, &wanted, || {
        let limit = Duration::from_secs(300);
        let mut venv = Command::new("python3");
        venv.args(["-m", "venv"]).arg(folder.join("venv"));
        run_well(&mut venv, limit).map_err(|error| {
            format!("python3-venv is missing: `apt-get install python3-venv`: {error}")
        })?;
        let mut pip = Command::new(folder.join("venv/bin/pip"));
        pip.args(["install", "--quiet", "--disable-pip-version-check", "-r"])
            .arg(source("requirements.txt"));
        run_well(&mut pip, limit)
            .map(drop)
            .map_err(|error| format!("kafka-python can't be had: {error}"))
    })?;
    Ok(python)
}

/// kafkajs with its codecs: the folder that holds `node_modules`.
///
/// # Errors
/// When Node or the packages can't be had.
pub fn kafkajs() -> Result<PathBuf, String> {
    let _one = ONE_AT_A_TIME.lock();
    program("node", "nodejs")?;
    let folder = home().join("node");
    let wanted = recipe("package.json")?;
    once(&folder, &wanted, || {
        program("npm", "npm")?;
        std::fs::write(folder.join("package.json"), &wanted).map_err(|error| error.to_string())?;
        let mut npm = Command::new("npm");
        npm.current_dir(&folder).args([
            "install",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
            "--loglevel=error",
        ]);
        run_well(&mut npm, Duration::from_secs(300))
            .map(drop)
            .map_err(|error| format!("kafkajs can't be had: {error}"))
    })?;
    Ok(folder)
}

/// A Java program of ours in `tests/clients`: the class path that has it and the jars.
///
/// # Errors
/// When the jars or a compiler can't be had.
pub fn java_program(file: &str) -> Result<String, String> {
    let jars = kafka_jars()?;
    let _one = ONE_AT_A_TIME.lock();
    let folder = home().join(file).with_extension("classes");
    let wanted = recipe("pom.xml")? + &recipe(file)?;
    once(&folder, &wanted, || {
        program("javac", "default-jdk-headless")?;
        let mut compiler = Command::new("javac");
        compiler.args(["-cp", &jars, "-d"]).arg(&folder).arg(source(file));
        run_well(&mut compiler, Duration::from_secs(300)).map(drop)
    })?;
    Ok(format!("{jars}:{}", folder.display()))
}

/// The first minor version of Go that current franz-go takes; Debian's has an older one.
const FRANZ_GO_MINOR: u32 = 26;

/// The franz-go member of `tests/clients/groups`: the program.
///
/// # Errors
/// When Go or the modules can't be had.
pub fn franz_go() -> Result<PathBuf, String> {
    franz_go_program("member", "groups/franz")
}

/// Builds a Go file or directory in `tests/clients` with the franz-go that `groups/franz` pins.
///
/// # Errors
/// When Go or the modules are unavailable.
pub fn franz_go_program(name: &str, main: &str) -> Result<PathBuf, String> {
    let _one = ONE_AT_A_TIME.lock();
    program("go", "golang-go")?;
    let folder = home().join(format!("go-{name}"));
    let mut wanted = if source(main).is_file() { recipe(main)? } else { String::new() };
    for name in ["member.go", "balancer.go", "balancer_debian.go", "go.mod", "debian.mod"] {
        wanted += &recipe(&format!("groups/franz/{name}"))?;
    }
    let binary = folder.join(name);
    once(&folder, &wanted, || {
        let limit = Duration::from_secs(600);
        let version = run_well(Command::new("go").args(["env", "GOVERSION"]), limit)?.text();
        let minor = version.trim().strip_prefix("go1.").and_then(|rest| rest.split('.').next());
        let is_old =
            minor.and_then(|minor| minor.parse().ok()).is_some_and(|n: u32| n < FRANZ_GO_MINOR);
        let mut compiler = Command::new("go");
        compiler.current_dir(source("groups/franz")).env("CGO_ENABLED", "0");
        compiler.args(["build", "-buildvcs=false", "-o"]).arg(&binary);
        if is_old {
            compiler.args(["-modfile=debian.mod", "-tags=debian"]);
        }
        run_well(compiler.arg(source(main)), limit)
            .map(drop)
            .map_err(|error| format!("franz-go can't be had: {error}"))
    })?;
    Ok(binary)
}
