//! A PostgreSQL server on a free port, with the databases `shop` and `copy`.

use super::{LIMIT, WAIT};
use crate::common::ports::Ports;
use crate::common::send_signal;
use crate::common::shell::{Guard, run, run_well};
use rustix::process::{Pid, Signal};
use std::fs;
use std::io::{Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The user `nobody`. The server refuses to run as root.
const NOBODY: u32 = 65_534;

pub(super) struct Postgres {
    /// In the system's temporary directory, which `nobody` can reach.
    folder: tempfile::TempDir,
    address: String,
    process: Option<Child>,
    _ports: Ports,
}

/// A program of the newest installed version.
fn program(name: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let servers = versions.map(|version| version.path().join("bin"));
    let newest = servers.filter(|bin| bin.join("postgres").exists()).max();
    newest
        .expect("PostgreSQL is missing: use tests/tier, or `apt-get install postgresql`")
        .join(name)
}

fn give_away(path: &Path) {
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

impl Postgres {
    pub(super) fn start() -> Self {
        let folder = tempfile::Builder::new().prefix("purlin-postgres-").tempdir().unwrap();
        give_away(folder.path());
        let ports = Ports::reserve();
        let [address, ..] = ports.addresses("127.0.0.1");
        let mut server = Self { folder, address, process: None, _ports: ports };
        let template = crate::common::tools::postgres_template(&program("initdb")).unwrap();
        let data = server.folder.path().join("data");
        run_well(Command::new("cp").arg("-a").arg(template).arg(data), LIMIT).unwrap();
        // Killing the server loses nothing without fsync.
        let settings = format!(
            "port = {}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\n\
             wal_level = logical\nfsync = off\nshared_buffers = 16MB\n\
             dynamic_shared_memory_type = mmap\n",
            server.port()
        );
        server.write_file("postgresql.conf", &settings);
        server.restart();
        server.sql("postgres", "CREATE DATABASE shop; CREATE DATABASE copy");
        server
    }

    fn unprivileged(&self, name: &str) -> Command {
        let mut command = Command::new(program(name));
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.current_dir(self.folder.path());
        command
    }

    /// Writes a file in the data directory that only the server can read.
    pub(super) fn write_file(&self, name: &str, content: &str) {
        let path = self.folder.path().join("data").join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        give_away(&path);
    }

    /// Starts the stopped server.
    pub(super) fn restart(&mut self) {
        WAIT.until("PostgreSQL starts", || {
            // A start fails while killed processes still hold the shared memory.
            if self.process.as_mut().is_none_or(|process| process.try_wait().unwrap().is_some()) {
                let path = self.folder.path().join("log");
                let log = fs::File::options().create(true).append(true).open(path).unwrap();
                let mut postgres = self.unprivileged("postgres");
                self.process = Some(postgres.args(["-D", "data"]).stderr(log).spawn().unwrap());
            }
            self.try_sql("postgres", "SELECT").is_ok()
        });
    }

    /// SIGKILL to the server and to each of its processes.
    pub(super) fn kill_nine(&mut self) {
        let mut process = self.process.take().expect("the server runs");
        send_signal(process.id(), Signal::STOP);
        let parent = process.id().to_string();
        let children: Vec<Pid> = (fs::read_dir("/proc").unwrap().flatten())
            .filter_map(|entry| {
                let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
                let is_child = stat.rsplit_once(") ")?.1.split(' ').nth(1)? == parent;
                Pid::from_raw(entry.file_name().to_str()?.parse().ok()?).filter(|_| is_child)
            })
            .collect();
        for child in children {
            let _ = rustix::process::kill_process(child, Signal::KILL);
        }
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Changes a setting, and restarts.
    pub(super) fn configure(&mut self, setting: &str) {
        self.sql("postgres", &format!("ALTER SYSTEM SET {setting}"));
        self.kill_nine();
        self.restart();
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn port(&self) -> &str {
        self.address.rsplit(':').next().unwrap()
    }

    pub(super) fn url(&self, database: &str) -> String {
        format!("postgres://postgres@{}/{database}", self.address)
    }

    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.folder.path().join("log")).unwrap()).into_owned()
    }

    /// The directory that holds `psql`.
    pub(super) fn programs() -> PathBuf {
        program("")
    }

    /// Runs a script, and returns its rows, with `|` between columns.
    #[track_caller]
    pub(super) fn sql(&self, database: &str, script: &str) -> String {
        self.try_sql(database, script).unwrap()
    }

    fn try_sql(&self, database: &str, script: &str) -> Result<String, String> {
        let mut input = tempfile::tempfile().unwrap();
        input.write_all(script.as_bytes()).unwrap();
        input.rewind().unwrap();
        let mut psql = Command::new(program("psql"));
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", &self.url(database)]);
        let output = run(psql.env("PGCLIENTENCODING", "UTF8").stdin(input), LIMIT)?;
        if output.success { Ok(output.text().trim_end().to_owned()) } else { Err(output.all()) }
    }

    /// Waits until a query gives `expected`.
    #[track_caller]
    pub(super) fn wait_for(&self, database: &str, query: &str, expected: &str) {
        WAIT.until(&format!("{query} gives {expected}"), || self.sql(database, query) == expected);
    }

    /// The count and a checksum of a table's rows.
    pub(super) fn digest(&self, database: &str, table: &str) -> String {
        let rows = "string_agg(md5(t::text), '' ORDER BY md5(t::text))";
        self.sql(database, &format!("SELECT count(*), md5({rows}) FROM {table} t"))
    }

    /// Runs a pgbench script in `shop`, over and over, on two connections.
    pub(super) fn load(&self, script: &Path, seed: u64) -> Guard {
        let mut pgbench = Command::new(program("pgbench"));
        pgbench.args([
            "-n",
            "-c",
            "2",
            "-R",
            "30",
            "-T",
            "600",
            &format!("--random-seed={seed}"),
            "-f",
        ]);
        pgbench.arg(script).arg(self.url("shop")).stdout(Stdio::null()).stderr(Stdio::null());
        Guard(pgbench.spawn().unwrap())
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("PostgreSQL:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"));
        }
        if let Some(mut process) = self.process.take()
            && process.try_wait().unwrap().is_none()
        {
            send_signal(process.id(), Signal::QUIT);
            let _ = process.wait();
        }
    }
}
