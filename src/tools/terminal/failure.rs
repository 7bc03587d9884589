//! How a command fails: the cause, the next thing to try, the exit code.

use super::output::printable;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::text::shell_word;
use purlin_client_core::Error;
use purlin_client_core::connection::LOGIN;
use purlin_node::recover::Refused;
use purlin_records::spelling::did_you_mean;
use purlin_settings::config;
use std::io::{self, Write as _};

/// Why a command failed.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub enum Failure {
    /// The command was used wrongly: exit code 2.
    Usage(String),
    /// The operation failed: exit code 1.
    Failed {
        /// The cause.
        cause: String,
        /// What to try next.
        next: Option<String>,
    },
    /// The reader of the output closed the pipe, as `head` does: exit code 0.
    ClosedPipe,
}

impl Failure {
    /// A failure with a next step.
    pub fn new(cause: impl Into<String>, next: impl Into<String>) -> Self {
        Self::Failed { cause: cause.into(), next: Some(next.into()) }
    }

    /// A failure without a next step.
    pub fn plain(cause: impl Into<String>) -> Self {
        Self::Failed { cause: cause.into(), next: None }
    }

    /// Converts the error of a request that changes the cluster. If the request's outcome is
    /// unknown, the failure says that the change may still be made, and suggests `check_command`,
    /// which shows whether it was.
    pub fn of_change(error: Error, check_command: &str) -> Self {
        if !error.is_outcome_unknown() {
            return error.into();
        }
        Self::new(
            format!(
                "{error}; the change may still be made, now or once the cluster has a controller"
            ),
            format!(
                "{check_command}, to see whether it was; purlin cluster health, for what is wrong"
            ),
        )
    }

    /// The exit code of the process.
    pub fn code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Failed { .. } => 1,
            Self::ClosedPipe => 0,
        }
    }

    /// A context is a saved cluster address and login, so a command that uses one has a cluster
    /// already. This replaces the advice to create a first node with advice to start that cluster's
    /// nodes.
    pub(super) fn with_context_advice(self, context: Option<&str>) -> Self {
        match (self, context) {
            (Self::Failed { cause, next: Some(next) }, Some(name)) if next == NO_NODE_ADVICE => {
                Self::new(
                    cause,
                    format!(
                        "start the nodes of context {name}, or read their logs if they run; \
                     purlin context list shows the other clusters"
                    ),
                )
            }
            (other, _) => other,
        }
    }

    /// Appends the `flags` that chose the cluster, if the message suggests a `purlin mirror`
    /// command without them.
    pub fn with_cluster_flags_hint(mut self, flags: &str) -> Self {
        if let Self::Failed { cause, next } = &mut self {
            let last = next.as_mut().unwrap_or(cause);
            if last.contains("purlin mirror ") && !last.contains(flags) {
                last.push_str(&format!("\nto reach this cluster, add{flags}"));
            }
        }
        self
    }

    /// Prints the failure on stderr. Write errors are ignored, which leaves only the exit code.
    pub fn report(&self) {
        self.report_to(&mut io::stderr().lock());
    }

    /// Prints the failure on `out`.
    pub fn report_to(&self, out: &mut dyn io::Write) {
        let _ = match self {
            Self::Usage(cause) | Self::Failed { cause, next: None } => {
                writeln!(out, "error: {}", escaped(cause))
            }
            Self::Failed { cause, next: Some(next) } => {
                writeln!(out, "error: {}\n  try: {}", escaped(cause), escaped(next))
            }
            Self::ClosedPipe => Ok(()),
        };
    }
}

/// Prints a warning on stderr.
pub fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "warning: {}", escaped(text));
}

/// Escapes control characters, because messages quote names that clients chose. Later lines are
/// indented, so that a name with a newline cannot pass for another message.
fn escaped(message: &str) -> String {
    message.split('\n').map(printable).collect::<Vec<_>>().join("\n    ")
}

impl From<purlin_bench::Error> for Failure {
    fn from(error: purlin_bench::Error) -> Self {
        match error {
            purlin_bench::Error::Client(error) => error.into(),
            purlin_bench::Error::NoProcess(_) => Self::Usage(format!("--pid: {error}")),
            purlin_bench::Error::Machine(error) => error.into(),
            purlin_bench::Error::NotEvicted(..) | purlin_bench::Error::Interrupted => {
                Self::plain(error.to_string())
            }
        }
    }
}

impl From<purlin_records::jq::Error> for Failure {
    fn from(error: purlin_records::jq::Error) -> Self {
        match error {
            purlin_records::jq::Error::Invalid(_) => Self::Usage(format!("--filter: {error}")),
            purlin_records::jq::Error::Process(_) => Self::plain(error.to_string()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::ClosedPipe,
            _ => Self::plain(error.to_string()),
        }
    }
}

impl From<config::Error> for Failure {
    fn from(error: config::Error) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<purlin_node::Error> for Failure {
    fn from(error: purlin_node::Error) -> Self {
        match error.exit_code() {
            2 => Self::Usage(error.to_string()),
            _ => Self::plain(error.to_string()),
        }
    }
}

impl From<Refused> for Failure {
    fn from(Refused(cause, next): Refused) -> Self {
        Self::new(printable(&cause), next)
    }
}

impl From<purlin_pipelines::Error> for Failure {
    fn from(error: purlin_pipelines::Error) -> Self {
        match error {
            purlin_pipelines::Error::Settings(cause) => Self::Usage(cause),
            error => Self::plain(error.to_string()),
        }
    }
}

impl From<purlin_backup::Error> for Failure {
    fn from(error: purlin_backup::Error) -> Self {
        let cause = printable(&error.to_string());
        let next = match &error {
            purlin_backup::Error::Cluster(error) if !error.is_retriable() => {
                return Self::plain(cause);
            }
            purlin_backup::Error::Cluster(_) | purlin_backup::Error::Interrupted(_) => {
                "purlin cluster health; then run this command again, and it resumes"
            }
            purlin_backup::Error::Io { .. } => {
                "fix the cause; then run this command again, and a backup or restore resumes"
            }
            purlin_backup::Error::Corrupt { .. } => {
                "another copy of the backup, or an earlier --snapshot; \
                 purlin cluster backup --full takes a new one"
            }
            purlin_backup::Error::TooNew { .. } => {
                "the release that wrote the backup, or a later one"
            }
            purlin_backup::Error::Locked { .. } => "wait until that command ends",
            purlin_backup::Error::Refused { next, .. } => next,
        };
        Self::new(cause, printable(next))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let next = next_step(&error);
        match error {
            Error::Settings(_) => Self::Usage(error.to_string()),
            Error::UnknownTopic { ref topic, ref known } => {
                let suggestion = did_you_mean(topic, known.iter().map(String::as_str));
                Self::Failed { cause: format!("{error}{suggestion}"), next }
            }
            _ => Self::Failed { cause: error.to_string(), next },
        }
    }
}

/// The advice when nothing listens at the bootstrap addresses.
const NO_NODE_ADVICE: &str = "purlin node init --data-dir ./data, if no node runs yet; \
    or name its address with --bootstrap HOST:PORT (or PURLIN_BOOTSTRAP)";

/// Advice on what to try after this client error, if there is any.
fn next_step(error: &Error) -> Option<String> {
    let text = match error {
        Error::Unreachable { attempts, .. } => {
            let any_cause_contains =
                |part: &str| attempts.iter().any(|attempt| attempt.cause.contains(part));
            if attempts.iter().any(|attempt| attempt.cause.starts_with(LOGIN)) {
                "check the sasl.* settings, or raise --connect-timeout to 30: a node delays logins \
                 from an address with many wrong passwords, and its log names the cause"
            } else if any_cause_contains("not a Kafka broker")
                || any_cause_contains("is this a Kafka port?")
            {
                "check the port: another program listens there; brokers listen on 9092 by default, and --bootstrap (or PURLIN_BOOTSTRAP) names another address"
            } else if any_cause_contains("reset by the peer")
                || any_cause_contains("closed the connection")
            {
                "check the port and security.protocol: something listens there, but closes the \
                 connection; brokers listen on 9092 by default"
            } else {
                NO_NODE_ADVICE
            }
        }
        Error::UnknownTopic { topic, .. } => {
            return Some(format!(
                "purlin topic list; or: purlin topic create {}",
                shell_word(topic)
            ));
        }
        Error::UnknownPartition { topic, .. } => {
            return Some(format!("purlin topic describe {}", shell_word(topic)));
        }
        Error::OffsetOutOfRange { .. } => "earliest, latest, @TIMESTAMP, or a number in that range",
        Error::Corrupt { .. } => {
            "purlin log dump --deep on the segment in the broker's data directory"
        }
        Error::Unread { group, .. } => {
            let group = shell_word(group);
            return Some(format!(
                "purlin group describe {group} --members, to see who has them; or run this again"
            ));
        }
        Error::Protocol { .. } => "check the address: a Kafka broker is expected there",
        Error::Disconnected { .. }
        | Error::Timeout { .. }
        | Error::Stalled { .. }
        | Error::DeliveryTimeout { .. } => "purlin cluster health",
        Error::Refused { code, .. } => return next_step_for_code(*code).map(str::to_owned),
        _ => return None,
    };
    Some(text.to_owned())
}

/// Advice on what to try after a broker returned this error code, if there is any.
fn next_step_for_code(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TopicAlreadyExists => "purlin topic describe, to see it; or add --if-not-exists",
        ErrorCode::UnknownTopicOrPartition => "purlin topic list",
        ErrorCode::InvalidReplicationFactor => {
            "purlin node list, to see how many brokers there are; then a --replication-factor that they allow"
        }
        ErrorCode::InvalidPartitions => "purlin topic describe, to see how many it has",
        ErrorCode::InvalidConfig => "purlin topic describe TOPIC --all, which lists every setting",
        ErrorCode::MessageTooLarge => "purlin topic alter TOPIC --config max.message.bytes=BYTES",
        ErrorCode::RecordListTooLarge => "purlin topic alter TOPIC --config segment.bytes=BYTES",
        ErrorCode::SaslAuthenticationFailed => "check the sasl.* settings of --command-config",
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => {
            "purlin acl check, as an administrator; the nodes' audit log names the missing right"
        }
        ErrorCode::GroupIdNotFound => "purlin group list",
        ErrorCode::NonEmptyGroup | ErrorCode::GroupMaxSizeReached => {
            "purlin group describe GROUP --members, to see who is in it"
        }
        ErrorCode::InvalidRegularExpression => {
            "a pattern in RE2's syntax that covers the whole name, such as '^logs-.*'"
        }
        ErrorCode::InconsistentGroupProtocol => {
            "another --group; the members of this one speak a protocol that does not go with ours"
        }
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::LeaderNotAvailable
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::BrokerNotAvailable
        | ErrorCode::KafkaStorageError => "purlin cluster health",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_unknown_outcome_says_that_it_may_still_be_made() {
        let address = purlin_client_core::Address::new("h", 9092);
        let late = Error::Timeout { address, what: "CreateTopics", waited_ms: 30_000 };
        let refused = |code| Error::refused("creating topic 't'", code, None);
        for error in [late, refused(ErrorCode::RequestTimedOut)] {
            let failure = Failure::of_change(error, "purlin topic describe t");
            let Failure::Failed { cause, next } = failure else { panic!("not usage") };
            assert!(cause.contains("may still be made"), "{cause}");
            assert!(next.is_some_and(|next| next.starts_with("purlin topic describe t")));
        }
        let known = Failure::of_change(refused(ErrorCode::InvalidPartitions), "look");
        let Failure::Failed { cause, .. } = known else { panic!("not usage") };
        assert!(!cause.contains("may still be made"), "{cause}");
    }

    #[test]
    fn a_mistyped_topic_gets_a_suggestion_and_exit_code_one() {
        let known = vec!["payments".to_owned(), "web-logs".to_owned()];
        let failure = Failure::from(Error::UnknownTopic { topic: "weblogs".to_owned(), known });
        assert_eq!(failure.code(), 1);
        let Failure::Failed { cause, next } = failure else { panic!("not usage") };
        assert!(cause.ends_with("did you mean 'web-logs'?"), "{cause}");
        assert!(next.is_some_and(|next| next.contains("purlin topic create weblogs")));
        assert_eq!(purlin_records::spelling::nearest("zzz", ["payments"].into_iter()), None);
    }
}
