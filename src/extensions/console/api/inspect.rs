//! The web console's API for who loads the cluster, why it was slow, and what changed. The figures
//! and their words come from the client's `Inspector`, as those of the commands do. Each node leaves
//! out what the caller's ACLs hide.

use super::call::{Call, to_json};
use crate::error::Error;
use crate::params::QueryParams;
use purlin_admin_api::events::{self, SubjectKind};
use purlin_admin_api::load::{self, ClientKey, Rates, Sort, View};
use purlin_admin_api::slow::{self, Stage};
use purlin_base::types::TimestampMs;
use purlin_client_core::admin::inspect::{self, Gathered, SLOW_REQUESTS_MAX};
use purlin_security::access::{Operation, Resource};
use serde::Serialize;
use serde_json::{Value, json};

/// How far back each resource looks, unless the request says otherwise.
const TOP_WINDOW_MS: u64 = 60 * 1_000;
const CLIENTS_WINDOW_MS: u64 = 5 * 60 * 1_000;
const SLOW_WINDOW_MS: u64 = 15 * 60 * 1_000;

/// The JSON object of `value`, with the fields of the object `more`.
fn with_fields(value: &impl Serialize, more: Value) -> Value {
    let mut object = json!(value);
    if let (Some(fields), Value::Object(more)) = (object.as_object_mut(), more) {
        fields.extend(more);
    }
    object
}

/// The response with these fields, and with the nodes that did not respond.
fn respond<T>(gathered: &Gathered<T>, fields: &Value) -> Result<String, Error> {
    let missing_nodes: Vec<_> = gathered.missing.iter().map(|missing| missing.node).collect();
    let gaps = json!({ "missing_nodes": missing_nodes, "incomplete": gathered.incomplete() });
    to_json(&with_fields(fields, gaps))
}

fn sort(params: &QueryParams) -> Result<Sort, Error> {
    Ok(match params.choice("sort", &["bytes", "records", "requests", "errors", "throttling"])? {
        "records" => Sort::Records,
        "requests" => Sort::Requests,
        "errors" => Sort::Errors,
        "throttling" => Sort::Throttling,
        _ => Sort::Bytes,
    })
}

fn owned(params: &QueryParams, name: &str) -> Option<String> {
    params.text(name).map(str::to_owned)
}

/// What a row says about its client beyond the node's own fields.
fn about_client<T>(gathered: &Gathered<T>, client: &ClientKey, rates: &Rates) -> Value {
    json!({ "name": inspect::client_name(client), "quota": gathered.quota_command(client, rates) })
}

/// Serves the busiest topics, partitions, clients or groups.
pub(super) async fn top(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["view", "sort", "last", "topic", "hot", "limit"])?;
    let view = match params.choice("view", &["topics", "partitions", "clients", "groups"])? {
        "partitions" => View::Partitions,
        "clients" => View::Clients,
        "groups" => View::Groups,
        _ => View::Topics,
    };
    let query = load::Query {
        view,
        sort: sort(&params)?,
        window_ms: params.window_ms(load::WINDOW_MS_MAX)?.unwrap_or(TOP_WINDOW_MS),
        topic: owned(&params, "topic"),
        limit: params.limit()?,
    };
    if query.topic.is_some() && matches!(view, View::Clients | View::Groups) {
        let cause = "topic narrows only the views of topics and partitions";
        return Err(Error::BadRequest(cause.to_owned()));
    }
    let wants_hot = params.flag("hot")?;
    let session = call.session().await?;
    let gathered = session.admin.inspect().load(&query).await?;

    // A key is part of a record's content.
    let keys_hidden = call.check_exposure().err();
    let may_read = |topic: &str| {
        keys_hidden.is_none() && call.permissions.allows(Operation::Read, Resource::topic(topic))
    };
    let mut hot = None;
    if wants_hot {
        let found = session.admin.inspect().hot_partitions(&query, &gathered, &may_read).await;
        let described =
            found.iter().map(|one| with_fields(one, json!({ "message": one.to_string() })));
        hot = Some(described.collect::<Vec<_>>());
    }
    let rows = gathered.value.rows.iter().map(|row| match &row.subject {
        load::Subject::Client(client) => {
            with_fields(row, about_client(&gathered, client, &row.rates))
        }
        _ => json!(row),
    });
    let fields = json!({
        "rows": rows.collect::<Vec<_>>(),
        "others": gathered.value.others,
        "hot": hot,
        "keys_hidden": keys_hidden.as_ref().map(Error::to_json),
    });
    respond(&gathered, &fields)
}

/// Serves the clients that are connected, or that left within the window.
pub(super) async fn clients(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["sort", "last", "client_id", "user", "limit"])?;
    let query = load::ClientQuery {
        sort: sort(&params)?,
        window_ms: params.window_ms(load::WINDOW_MS_MAX)?.unwrap_or(CLIENTS_WINDOW_MS),
        client_id: owned(&params, "client_id"),
        user: owned(&params, "user"),
        limit: params.limit()?,
    };
    let gathered = call.session().await?.admin.inspect().clients(&query).await?;
    let describe = |client: &load::Client| {
        with_fields(client, about_client(&gathered, &client.key, &client.rates))
    };
    let clients: Vec<Value> = gathered.value.clients.iter().map(describe).collect();
    respond(&gathered, &json!({ "clients": clients, "omitted": gathered.value.omitted }))
}

/// Serves the slowest recent requests, and the causes of all that the nodes remember.
pub(super) async fn slow(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["last", "topic", "client_id", "stage", "limit"])?;
    let limit = params.limit()?;
    let stage = params.optional_choice("stage", &Stage::ALL.map(Stage::name))?;
    let query = slow::Query {
        window_ms: params.window_ms(slow::WINDOW_MS_MAX)?.unwrap_or(SLOW_WINDOW_MS),
        topic: owned(&params, "topic"),
        client_id: owned(&params, "client_id"),
        limit: SLOW_REQUESTS_MAX,
    };
    let mut gathered = call.session().await?.admin.inspect().slow(&query).await?;
    if stage.is_some() {
        let requests = &mut gathered.value.requests;
        requests.retain(|request| inspect::longest_stage(request).map(Stage::name) == stage);
    }
    let all = &gathered.value.requests;
    let describe = |request: &slow::Request| {
        let name = inspect::client_name(&request.client);
        with_fields(request, json!({ "cause": inspect::cause_of(request), "client_name": name }))
    };
    let fields = json!({
        "requests": all.iter().take(limit).map(describe).collect::<Vec<_>>(),
        "omitted": all.len().saturating_sub(limit),
        "causes": inspect::causes(all),
    });
    respond(&gathered, &fields)
}

/// The one subject that the request names, if any.
fn subject(params: &QueryParams) -> Result<Option<events::Subject>, Error> {
    let kinds =
        [("topic", SubjectKind::Topic), ("group", SubjectKind::Group), ("node", SubjectKind::Node)];
    let mut named = kinds
        .into_iter()
        .filter_map(|(name, kind)| Some(events::Subject { kind, name: owned(params, name)? }));
    match (named.next(), named.next()) {
        (subject, None) => Ok(subject),
        _ => Err(Error::BadRequest("give only one of topic, group and node".to_owned())),
    }
}

fn kinds(params: &QueryParams) -> Result<Vec<String>, Error> {
    let names = params.text("kind").into_iter().flat_map(|list| list.split(','));
    let known = |name: &str| {
        if events::KINDS.iter().any(|(kind, _)| *kind == name) {
            return Ok(name.to_owned());
        }
        Err(Error::BadRequest(format!("'{name}' is no kind of event; event-kinds lists them")))
    };
    names.map(known).collect()
}

/// Serves one page of the cluster's history.
pub(super) async fn events(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&[
        "kind", "topic", "group", "node", "user", "since", "until", "after", "before", "limit",
    ])?;
    let number = |name: &str| params.number(name, 0..=isize::MAX as usize);
    let query = events::Query {
        after: number("after")?.map(|sequence| sequence as u64),
        before: number("before")?.map(|sequence| sequence as u64),
        since: number("since")?.map(|ms| TimestampMs(ms as i64)),
        until: number("until")?.map(|ms| TimestampMs(ms as i64)),
        kinds: kinds(&params)?,
        subject: subject(&params)?,
        user: owned(&params, "user"),
        limit: params.limit()?,
    };
    let gathered = call.session().await?.admin.inspect().events(&query).await?;
    let describe = |event: &events::Event| {
        let words = json!({
            "subject": inspect::subject_of(event),
            "change": inspect::change_of(event),
            "actor": inspect::actor_of(event),
        });
        with_fields(event, json!({ "words": words }))
    };
    let described: Vec<Value> = gathered.value.events.iter().map(describe).collect();
    respond(&gathered, &with_fields(&gathered.value, json!({ "events": described })))
}

/// Serves the kinds of events, each with its meaning.
pub(super) fn event_kinds(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    let kinds =
        events::KINDS.iter().map(|(kind, meaning)| json!({ "kind": kind, "meaning": meaning }));
    to_json(&json!({ "kinds": kinds.collect::<Vec<_>>() }))
}
