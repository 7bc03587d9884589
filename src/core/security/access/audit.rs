//! The audit log: failed logins, denials and administrative changes.
//!
//! Clients choose much of the text, so it is escaped and truncated. They can also cause failures at
//! will, so those lines are rate-limited. Metrics still count every denial.

use super::{Decision, Operation, Resource, Session};
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Audit lines per second for denials, and as many for failed logins.
const AUDIT_LINES_PER_SECOND_MAX: u32 = 100;
/// The most characters in one field of an audit line.
const AUDIT_TEXT_CHARS_MAX: usize = 4096;

/// The `tracing` target of all audit lines.
const TARGET: &str = "purlin::audit";

static LOGINS: Mutex<LineLimiter> = Mutex::new(LineLimiter::NEW);
static DENIALS: Mutex<LineLimiter> = Mutex::new(LineLimiter::NEW);

/// Counts the lines of one kind in the current second.
struct LineLimiter {
    window_start: Option<Instant>,
    /// The lines that were logged in this second.
    written: u32,
    /// The lines that were dropped in this second, because the limit was reached.
    suppressed: u64,
}

impl LineLimiter {
    const NEW: Self = Self { window_start: None, written: 0, suppressed: 0 };

    /// Whether a line may be written now.
    fn admit(limiter: &Mutex<Self>, kind: &str) -> bool {
        let now = Instant::now();
        let mut this = limiter.lock();
        if this.window_start.is_none_or(|window_start| now >= window_start + Duration::from_secs(1))
        {
            if this.suppressed > 0 {
                tracing::warn!(target: TARGET, kind, lines = this.suppressed, "audit lines suppressed");
            }
            *this = Self { window_start: Some(now), ..Self::NEW };
        }
        let is_allowed = this.written < AUDIT_LINES_PER_SECOND_MAX;
        this.written += u32::from(is_allowed);
        this.suppressed += u64::from(!is_allowed);
        is_allowed
    }
}

/// Truncates the text of a field. The log formats quote and escape it.
fn excerpt(text: &str) -> &str {
    text.char_indices().nth(AUDIT_TEXT_CHARS_MAX).map_or(text, |(end, _)| &text[..end])
}

/// Logs a failed login, unless the rate limit is reached.
pub fn login_failed(
    address: IpAddr,
    listener: &str,
    mechanism: &str,
    user: Option<&str>,
    reason: &str,
) {
    if LineLimiter::admit(&LOGINS, "login failed") {
        let mechanism = excerpt(mechanism);
        let user = user.map(excerpt);
        let reason = excerpt(reason);
        tracing::warn!(target: TARGET, %address, listener, mechanism, user, reason, "login failed");
    }
}

/// Counts and logs a denied request. `omits_groups` says that the caller's login token lists only
/// some of its user groups, and that it was therefore treated as a member of every group when Deny
/// ACLs were applied.
pub(super) fn denied(
    session: &Session,
    operation: Operation,
    resource: Resource<'_>,
    request: &str,
    decision: Decision<'_>,
    omits_groups: bool,
) {
    const OMITTED: &str = "; the token omits some of its groups, so each group's Deny applies";
    metrics::denied(resource.kind.name(), operation.name());
    if LineLimiter::admit(&DENIALS, "access denied") {
        tracing::info!(
            target: TARGET,
            principal = excerpt(session.principal.as_str()),
            address = %session.address,
            listener = &*session.listener,
            request = excerpt(request),
            operation = operation.name(),
            resource_type = resource.kind.name(),
            resource = excerpt(resource.name),
            reason = (decision.reason() + if omits_groups { OMITTED } else { "" }).as_str(),
            "access denied"
        );
    }
}

/// Logs an administrative change that succeeded. `request` names the API or route, and `subject`
/// describes what was changed.
pub fn changed(session: &Session, request: &str, subject: impl Display) {
    attempted(session, None, request, &subject.to_string(), "ok");
}

/// Logs an administrative change that was authorised, with its outcome.
pub fn attempted(
    session: &Session,
    client_id: Option<&str>,
    request: &str,
    subject: &str,
    outcome: &str,
) {
    tracing::info!(
        target: TARGET,
        principal = excerpt(session.principal.as_str()),
        address = %session.address,
        client_id = client_id.map(excerpt),
        listener = &*session.listener,
        request,
        subject = excerpt(subject),
        outcome,
        "administrative change"
    );
}
