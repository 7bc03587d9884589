//! Writes the command that sets the quota of a client in a row.

use purlin_admin_api::load::{Client, ClientKey, Rates};
use purlin_base::types::text::{printable, shell_word};
use purlin_security::access::{EntityType, QuotaKind};
use serde::Serialize;
use std::collections::BTreeMap;

/// The lowest byte rate that is suggested.
const BYTES_PER_SECOND_MIN: f64 = 1_000.0;
/// The request quota that is suggested for a client that moves no records.
const REQUEST_PERCENTAGE: u32 = 5;
/// A client that came and went faster counts as having stayed this long.
const STAY_MS_MIN: u64 = 1_000;

/// The highest byte rates that each client was seen to reach on any one node.
///
/// A row's rates are no basis for a quota. They are averages over a window that may be far longer
/// than a flood, and sums over the nodes, while a quota applies on each node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Paces(BTreeMap<ClientKey, Rates>);

impl Paces {
    /// Notes what one node has reported about a client for the last `window_ms`.
    pub(super) fn note(&mut self, client: Client, window_ms: u64) {
        let stay_ms = client.left_at.map(|left_at| left_at.since(client.connected_at).0);
        let stay_ms = stay_ms.map_or(window_ms, |ms| ms.unsigned_abs().max(STAY_MS_MIN));
        let rates = client.rates * (window_ms as f64 / stay_ms as f64).max(1.0);
        let pace = self.0.entry(client.key).or_default();
        pace.bytes_in = pace.bytes_in.max(rates.bytes_in);
        pace.bytes_out = pace.bytes_out.max(rates.bytes_out);
    }

    pub(super) fn of(&self, client: &ClientKey) -> Option<&Rates> {
        self.0.get(client)
    }
}

/// A `purlin quota set` command, which a shell runs as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QuotaCommand {
    pub command: String,
    /// Whom the quota limits, in words.
    pub applies_to: String,
}

impl QuotaCommand {
    /// Limits the client to at most half of the `rates` that it has on one node.
    pub(super) fn new(client: &ClientKey, rates: &Rates) -> Self {
        // The user is always named, because a user's quota takes precedence over a client id's.
        let mut command = format!("purlin quota set {}", flag("user", &client.user));
        let user = printable(&client.user);
        let applies_to = match client.client_id.as_deref().filter(|id| can_have_quota(id)) {
            Some(id) => {
                command.push(' ');
                command.push_str(&client_id_flag(id));
                format!("the clients of user {user} with this id, on each node")
            }
            None => format!(
                "all clients of user {user} together, on each node, because a quota cannot name \
                 this client's id"
            ),
        };
        let half = |bytes: f64| byte_rate(bytes / 2.0);
        let quota = if rates.bytes_out > rates.bytes_in {
            format!(" {}={}", QuotaKind::Fetch.key(), half(rates.bytes_out))
        } else if rates.bytes_in > 0.0 {
            format!(" {}={}", QuotaKind::Produce.key(), half(rates.bytes_in))
        } else {
            format!(" {}={REQUEST_PERCENTAGE}", QuotaKind::Request.key())
        };
        Self { command: command + &quota, applies_to }
    }
}

/// Whether a quota can name the id. Nodes end an id that they have shortened with `…`.
fn can_have_quota(id: &str) -> bool {
    !id.ends_with('…') && EntityType::ClientId.name(Some(id)).is_ok()
}

/// A value that starts with a dash follows `=`, because it would otherwise be read as a flag.
fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("--{name}{separator}{}", shell_word(value))
}

fn client_id_flag(id: &str) -> String {
    // No word of a shell can hold a NUL, or end in a line feed.
    if id.contains('\0') || id.ends_with('\n') {
        let escaped = id.replace('\\', r"\\").replace('\0', r"\0").replace('\n', r"\n");
        return flag("escaped-client-id", &escaped);
    }
    flag("client-id", id)
}

/// Rounds down to one significant digit, and writes the result with a unit.
fn byte_rate(bytes: f64) -> String {
    let bytes = bytes.max(BYTES_PER_SECOND_MIN) as u64;
    let magnitude = 10_u64.pow(bytes.ilog10());
    match bytes / magnitude * magnitude {
        rounded @ ..1_000_000 => format!("{}K", rounded / 1_000),
        rounded => format!("{}M", rounded / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::TimestampMs;

    fn command(id: Option<&str>, rates: Rates) -> String {
        let client_id = id.map(str::to_owned);
        let client = ClientKey { client_id, user: "ann".to_owned(), host: String::new() };
        QuotaCommand::new(&client, &rates).command.replace("purlin quota set --user ann ", "")
    }

    #[test]
    fn the_quota_halves_what_the_client_does_most() {
        let writes = Rates { bytes_in: 47e6, bytes_out: 1.0, ..Rates::default() };
        assert_eq!(command(Some("a"), writes), "--client-id a producer_byte_rate=20M");
        let reads = Rates { bytes_out: 2e6, ..Rates::default() };
        assert_eq!(command(Some("a"), reads), "--client-id a consumer_byte_rate=1M");
        let trickle = Rates { bytes_in: 2.0, ..Rates::default() };
        assert_eq!(command(Some("a"), trickle), "--client-id a producer_byte_rate=1K");
    }

    #[test]
    fn a_pace_is_that_of_the_busiest_node_while_the_client_was_there() {
        let key = ClientKey { client_id: None, user: "ann".to_owned(), host: String::new() };
        let pace = |reports: &[(f64, u64, Option<i64>)]| {
            let mut paces = Paces::default();
            for &(bytes_in, window_ms, left_at) in reports {
                let client = Client {
                    key: key.clone(),
                    address: String::new(),
                    software: None,
                    nodes: Vec::new(),
                    connections: left_at.is_none().into(),
                    connected_at: TimestampMs(0),
                    left_at: left_at.map(TimestampMs),
                    group: None,
                    rates: Rates { bytes_in, ..Rates::default() },
                };
                paces.note(client, window_ms);
            }
            paces.of(&key).map(|rates| rates.bytes_in)
        };
        let began_lately = [(10.0, 300_000, None), (300.0, 10_000, None), (5.0, 10_000, None)];
        assert_eq!(pace(&began_lately), Some(300.0));
        assert_eq!(pace(&[(10.0, 300_000, Some(6_000))]), Some(500.0));
        assert_eq!(pace(&[(10.0, 300_000, Some(2))]), Some(3_000.0));
        assert_eq!(pace(&[(10.0, 300_000, Some(900_000))]), Some(10.0));
        assert_eq!(pace(&[]), None);
    }

    #[test]
    fn an_id_is_one_word_or_is_left_out() {
        for (id, expected) in [
            (Some("a b"), "--client-id 'a b' "),
            (Some("-h"), "--client-id=-h "),
            (Some("a\u{1b}"), r#"--client-id "$(printf 'a\033')" "#),
            (Some("a\n"), r"--escaped-client-id 'a'\\'n' "),
            (Some(""), ""),
            (Some("shortened…"), ""),
            (None, ""),
        ] {
            assert_eq!(command(id, Rates::default()), format!("{expected}request_percentage=5"));
        }
    }
}
