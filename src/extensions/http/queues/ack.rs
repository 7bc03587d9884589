//! `POST /v1/queues/GROUP/ack`, which acknowledges records of a share group.
//!
//! A job is a record that a client has received and holds the lock of. The client names it by its
//! receipt, the opaque text that came with it.

use super::acknowledger::{Acknowledger, Acks};
use super::receipt::Receipt;
use super::{group_of, share_group_error};
use crate::{Call, Error, Host, Response, json};
use axum::http::StatusCode;
use futures::future::join_all;
use purlin_admin_api::receipts::{RECEIPTS_MAX, Verb};
use purlin_base::encoding::without_bom;
use purlin_base::ordered::CollectTree as _;
use purlin_client_core::receipts::{Ack, Source};
use purlin_security::access::{Operation, Resource};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The size limit of a body. It is twice what `RECEIPTS_MAX` receipts of the greatest length need.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The most topics in one request. Each needs its own connections.
const TOPICS_MAX: usize = 32;

/// The body of a request. A null list counts as empty, because Go encodes an empty list as null.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lists {
    /// The receipts of jobs that are done.
    accept: Option<Vec<String>>,
    /// The receipts of jobs that are to be delivered again.
    release: Option<Vec<String>>,
    /// The receipts of jobs that have failed for good.
    reject: Option<Vec<String>>,
    /// The receipts of jobs whose locks are to be extended.
    renew: Option<Vec<String>>,
}

/// A receipt, and how its job is acknowledged.
type Item = (Receipt, Verb);

/// The receipts of a request that were not applied.
#[derive(Default)]
struct Outcome {
    /// The receipts that came too late, because they no longer hold their job's lock.
    lost: Vec<String>,
    /// The receipts whose acknowledgement failed.
    failed: Vec<String>,
    /// The last error of the receipts in `failed`.
    error: Option<Error>,
}

pub(crate) async fn post(call: Call) -> Result<Response, Error> {
    call.params(&[])?;
    let group = group_of(&call)?;
    call.caller().require(Operation::Read, Resource::group(group))?;
    let items = parse(group, &call.body().await?)?;
    let sources: BTreeSet<&Source> =
        items.iter().map(|(receipt, _)| &receipt.source).collect_tree();
    if sources.len() > TOPICS_MAX {
        return Err(Error::too_large(format!(
            "a request has receipts of at most {TOPICS_MAX} topics"
        )));
    }
    for source in sources {
        call.caller().require(Operation::Read, Resource::topic(&source.topic))?;
    }
    let session = call.session().await?;
    let acknowledger = Acknowledger::of(&session);
    let mut outcome = Outcome::default();
    // Renewals go first, so that nothing has changed yet if the group's config forbids renewing
    // locks.
    let (renewals, others) = items.into_iter().partition(|(_, verb)| *verb == Verb::Renew);
    for items in [renewals, others] {
        outcome.acknowledge_all(call.host(), &acknowledger, items).await;
        if let Some(error) =
            outcome.error.take_if(|error| error.status() == StatusCode::BAD_REQUEST)
        {
            return Err(error);
        }
    }
    outcome.into_response()
}

fn parse(group: &str, body: &[u8]) -> Result<Vec<Item>, Error> {
    let too_many = || Error::too_large(format!("a request has at most {RECEIPTS_MAX} receipts"));
    let malformed = |cause: &str| {
        Error::bad_request(format!(
            r#"the body must be like {{"accept":["RECEIPT"]}}: {cause:.200}"#
        ))
    };
    if body.len() > BODY_BYTES_MAX {
        return Err(too_many());
    }
    let body = without_bom(body);
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(malformed("it is no JSON object"));
    }
    let Lists { accept, release, reject, renew } =
        serde_json::from_slice(body).map_err(|error| malformed(&error.to_string()))?;
    let lists = [
        ("accept", Verb::Accept, accept),
        ("release", Verb::Release, release),
        ("reject", Verb::Reject, reject),
        ("renew", Verb::Renew, renew),
    ];
    let mut items = Vec::new();
    let mut seen = BTreeMap::new();
    for (name, verb, texts) in lists {
        for (index, text) in texts.into_iter().flatten().enumerate() {
            let bad = |what: String| Error::bad_request(format!("{name}[{index}] {what}"));
            let receipt = Receipt::parse(group, &text)
                .ok_or_else(|| bad(format!("is no receipt of group '{group}'")))?;
            match seen.insert(text, name) {
                Some(list) if list != name => return Err(bad(format!("is also in {list}"))),
                Some(_) => {}
                None if items.len() == RECEIPTS_MAX => return Err(too_many()),
                None => items.push((receipt, verb)),
            }
        }
    }
    Ok(items)
}

impl Outcome {
    /// Sends the acknowledgements, topic by topic, and records those that were not applied.
    async fn acknowledge_all(
        &mut self,
        host: &dyn Host,
        acknowledger: &Acknowledger,
        items: Vec<Item>,
    ) {
        let mut by_source: BTreeMap<Source, Acks> = BTreeMap::new();
        for (Receipt { source, partition, offset, holder }, verb) in items {
            let ack = Ack { holder, first: offset, last: offset, verb };
            by_source.entry(source).or_default().entry(partition).or_default().push(ack);
        }
        let mut calls = Vec::new();
        for (source, acks) in &by_source {
            calls.push(acknowledger.acknowledge_all(host, source, acks.clone()));
        }
        for (results, (source, acks)) in join_all(calls).await.into_iter().zip(&by_source) {
            for (partition, result) in results {
                let text = |&Ack { holder, first: offset, .. }: &Ack| {
                    Receipt { source: source.clone(), partition, offset, holder }.text()
                };
                let acks = acks[&partition].iter();
                match result {
                    Ok(lost) => {
                        let lost = acks.zip(lost).filter(|(_, is_lost)| *is_lost);
                        self.lost.extend(lost.map(|(ack, _)| text(ack)));
                    }
                    Err(error) => {
                        self.failed.extend(acks.map(text));
                        self.error = Some(share_group_error(error));
                    }
                }
            }
        }
    }

    fn into_response(self) -> Result<Response, Error> {
        let error = match self.error {
            Some(error) => error.with("failed", self.failed.into()),
            None if self.lost.is_empty() => return Ok(json(r#"{"lost":[]}"#)),
            None => Error::new(
                StatusCode::CONFLICT,
                "lost",
                "these receipts no longer hold their jobs; the others were applied",
                "Stop work on those jobs. Renew the lock of a job that takes long.",
            ),
        };
        // The error is returned as `Ok`, because it can list every receipt, and only an `Ok`
        // response is charged to the memory budget.
        Ok(error.with("lost", self.lost.into()).into_response())
    }
}
