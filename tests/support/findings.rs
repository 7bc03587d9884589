//! Checks that every health view shows the same finding.

use super::cluster::{Cluster, metric};
use super::{Node, try_http_get};
use crate::wait::{LIMIT, Wait};

const WAIT: Wait = Wait::up_to(LIMIT).every_ms(200);

/// Some findings appear only after a minute.
const FINDING_WAIT: Wait = Wait::up_to(LIMIT.saturating_mul(2)).every_ms(100);

/// The codes in `/healthz`, or `None` if the node does not respond.
fn codes(admin: &str) -> Option<Vec<String>> {
    let (_, body) = try_http_get(admin, "/healthz").ok()?;
    let health: serde_json::Value = serde_json::from_str(&body).ok()?;
    let findings = health["findings"].as_array()?.iter();
    findings.map(|finding| finding["code"].as_str().map(str::to_owned)).collect()
}

/// Waits until one of these admin ports reports a finding.
#[track_caller]
pub fn wait_for_code(admins: &[&str], code: &str) {
    let deadline = FINDING_WAIT.start();
    loop {
        let found = Vec::from_iter(admins.iter().map(|admin| codes(admin)));
        if found.iter().flatten().flatten().any(|one| one == code) {
            return;
        }
        deadline.pause(|| format!("no {code} in {found:?}"));
    }
}

impl Node {
    /// Waits until `/healthz` has a finding.
    #[track_caller]
    pub fn wait_for_code(&self, code: &str) {
        wait_for_code(&[&self.ready().admin], code);
    }

    /// Waits for a complete `/healthz` without a finding.
    #[track_caller]
    pub fn wait_for_no_code(&self, code: &str) {
        let deadline = WAIT.start();
        let is_other =
            |one: &String| ![code, "not_serving", "partitions_blocked"].contains(&&**one);
        loop {
            let found = codes(&self.ready().admin);
            if found.as_ref().is_some_and(|all| all.iter().all(is_other)) {
                return;
            }
            deadline.pause(|| format!("{code} stays: {found:?}"));
        }
    }
}

impl Cluster {
    /// Waits until any node has a finding, such as one that only the controller reports.
    #[track_caller]
    pub fn wait_for_code(&self, code: &str) {
        wait_for_code(&Vec::from_iter(self.nodes().iter().map(|it| &*it.ready().admin)), code);
    }

    /// Repeats a command until its output contains `text`, whatever its exit code.
    pub fn wait_for_output(&self, words: &[&str], text: &str) {
        let deadline = WAIT.start();
        loop {
            let output = self.command(words).unwrap_or_else(|failure| failure);
            if output.contains(text) {
                return;
            }
            deadline.pause(|| format!("no {text:?} in {output}\n{}", self.logs()));
        }
    }

    /// Repeats a command until it prints exactly these lines, in any order. No other line may ever appear.
    pub fn wait_for_lines(&self, line: &str, expected: impl IntoIterator<Item = String>) {
        let mut expected = Vec::from_iter(expected);
        expected.sort();
        let deadline = WAIT.start();
        loop {
            let mut lines = Vec::from_iter(self.output(line).lines().map(str::to_owned));
            lines.sort();
            if lines == expected {
                return;
            }
            let is_subset = lines.iter().all(|one| expected.binary_search(one).is_ok());
            assert!(is_subset, "`{line}` printed {lines:?}");
            deadline.pause(|| format!("`{line}` printed {lines:?}"));
        }
    }

    /// Waits until `cluster health` passes.
    pub fn wait_healthy(&self) {
        self.wait_for_output(&["cluster", "health"], "healthy:");
    }

    /// Waits for a finding in `cluster health` and `node list`, then checks the admin port.
    pub fn expect_finding(&mut self, id: i32, code: &str, ready: bool) {
        self.wait_for_output(
            &["cluster", "health", "-o", "json"],
            &format!("\"code\": \"{code}\""),
        );
        self.wait_for_output(&["node", "list"], code);
        self.assert_admin_finding(id, code, ready);
    }

    /// Checks `/readyz` and the metrics of one node.
    pub fn assert_admin_finding(&mut self, id: i32, code: &str, ready: bool) {
        let node = self.node(id);
        let admin = &node.ready().admin;
        assert_eq!(metric(admin, &format!("purlin_health_finding{{code=\"{code}\"}}")), Some(1));
        assert_eq!(metric(admin, "purlin_ready"), Some(i64::from(ready)));
        assert_eq!(node.admin_get("/readyz").0, if ready { 200 } else { 503 });
    }
}
