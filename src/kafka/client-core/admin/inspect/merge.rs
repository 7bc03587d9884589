//! Combines the replies of several nodes into the reply that one node with all their traffic would
//! have given. It does no I/O.

use purlin_admin_api::load::{self, Client, ClientKey, Rates, Row, Sort, Subject};
use purlin_admin_api::{events, slow};
use purlin_base::ordered::SortDyn as _;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Puts the busier first. Rows without any of the wanted figure are ordered by their traffic.
fn busiest_first(a: &Rates, b: &Rates, sort: Sort) -> Ordering {
    let by = |sort| b.rank(sort).total_cmp(&a.rank(sort));
    by(sort).then(by(Sort::Bytes)).then(by(Sort::Requests))
}

/// Adds up each subject's traffic, and ranks the sums.
pub(super) fn samples(samples: Vec<load::Sample>, query: &load::Query) -> load::Sample {
    let mut merged = load::Sample::default();
    // A fetch names no group. The coordinator knows a client's group, and the leaders its fetches.
    let mut rows = load::group_reads(&samples);
    for sample in samples {
        merged.others += sample.others;
        rows.extend(sample.rows);
    }
    let mut subjects: BTreeMap<Subject, Rates> = BTreeMap::new();
    for row in rows {
        *subjects.entry(row.subject).or_default() += row.rates;
    }
    merged.rows = subjects.into_iter().map(|(subject, rates)| Row { subject, rates }).collect();
    merged.rows.sort_dyn_by(|a, b| busiest_first(&a.rates, &b.rates, query.sort));
    for row in merged.rows.split_off(query.limit.min(merged.rows.len())) {
        merged.others += row.rates;
    }
    merged
}

pub(super) fn clients(lists: Vec<load::Clients>, query: &load::ClientQuery) -> load::Clients {
    let mut by_key: BTreeMap<ClientKey, Client> = BTreeMap::new();
    let mut omitted = 0;
    for list in lists {
        // Nodes may have omitted the same clients, so only the largest count is certain.
        omitted = omitted.max(list.omitted);
        for client in list.clients {
            match by_key.get_mut(&client.key) {
                Some(known) => add_connections(known, client),
                None => drop(by_key.insert(client.key.clone(), client)),
            }
        }
    }
    let mut clients = Vec::from_iter(by_key.into_values());
    clients.sort_dyn_by(|a, b| busiest_first(&a.rates, &b.rates, query.sort));
    omitted += clients.len().saturating_sub(query.limit) as u64;
    clients.truncate(query.limit);
    load::Clients { clients, omitted }
}

/// Adds what another node knows about the same client.
fn add_connections(known: &mut Client, other: Client) {
    let recency = |client: &Client| (client.left_at.is_none(), client.connected_at);
    if recency(&other) > recency(known) {
        known.address = other.address;
    }
    known.software = known.software.take().or(other.software);
    known.group = known.group.take().or(other.group);
    known.nodes.extend(other.nodes);
    known.connections = known.connections.saturating_add(other.connections);
    known.connected_at = known.connected_at.min(other.connected_at);
    known.left_at = known.left_at.zip(other.left_at).map(|(one, another)| one.max(another));
    known.rates += other.rates;
}

pub(super) fn slow(lists: Vec<slow::Requests>) -> slow::Requests {
    let mut requests = Vec::from_iter(lists.into_iter().flat_map(|list| list.requests));
    requests.sort_dyn_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
    slow::Requests { requests }
}

/// The page of the node that has applied most of the history, with the unrecorded events of all.
pub(super) fn events(pages: Vec<events::Page>) -> events::Page {
    let unrecorded = pages.iter().map(|page| page.unrecorded).fold(0, u64::saturating_add);
    let current = pages.into_iter().max_by_key(|page| (page.latest, page.disabled.is_none()));
    events::Page { unrecorded, ..current.unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{NodeId, TimestampMs};

    fn key(id: &str) -> ClientKey {
        ClientKey { client_id: Some(id.to_owned()), user: "u".to_owned(), host: "h".to_owned() }
    }

    fn reads(bytes_out: f64) -> Rates {
        Rates { bytes_out, ..Rates::default() }
    }

    fn group(name: &str, bytes: f64) -> Row {
        Row { subject: Subject::Group { group: name.to_owned() }, rates: reads(bytes) }
    }

    fn query(limit: usize) -> load::Query {
        let view = load::View::Groups;
        load::Query { view, sort: Sort::Bytes, window_ms: 60_000, topic: None, limit }
    }

    #[test]
    fn a_subject_that_is_second_on_every_node_can_be_first_in_the_cluster() {
        let node = |first| load::Sample {
            rows: vec![group(first, 3.0), group("spread", 2.0)],
            others: reads(0.5),
            ..Default::default()
        };
        let merged = samples(vec![node("a"), node("b")], &query(2));
        assert_eq!(merged.rows, [group("spread", 4.0), group("a", 3.0)]);
        assert_eq!(merged.others, reads(4.0));
    }

    #[test]
    fn fetches_count_for_the_group_that_another_node_coordinates() {
        let client = load::ClientHash::of(&key("c"));
        let fetches = load::Reads { client, topic: "t".to_owned(), rates: reads(4.0) };
        let leader = load::Sample { reads: vec![fetches], ..Default::default() };
        let coordinator = load::Sample {
            rows: vec![group("g", 1.0)],
            members: vec![load::Member { client, group: "g".to_owned(), topic: None }],
            ..Default::default()
        };
        let expected = load::Sample { rows: vec![group("g", 5.0)], ..Default::default() };
        assert_eq!(samples(vec![leader, coordinator], &query(10)), expected);
    }

    #[test]
    fn a_client_has_left_only_once_it_has_left_every_node() {
        let on = |node: i32, left_at: Option<i64>| load::Clients {
            clients: vec![Client {
                key: key("c"),
                address: format!("h:{node}"),
                software: (node == 2).then(|| "java 4".to_owned()),
                nodes: vec![NodeId(node)],
                connections: left_at.is_none().into(),
                connected_at: TimestampMs(node.into()),
                left_at: left_at.map(TimestampMs),
                group: None,
                rates: reads(1.0),
            }],
            omitted: 4,
        };
        let sort = Sort::Bytes;
        let query = load::ClientQuery { sort, window_ms: 1, client_id: None, user: None, limit: 9 };
        let merged = clients(vec![on(1, None), on(2, Some(50))], &query);
        assert_eq!(merged.omitted, 4);
        let [client] = merged.clients.as_slice() else { panic!("{merged:?}") };
        assert_eq!((client.left_at, client.connected_at), (None, TimestampMs(1)));
        assert_eq!((&*client.address, client.software.as_deref()), ("h:1", Some("java 4")));
        assert_eq!((client.nodes.len(), client.connections, client.rates), (2, 1, reads(2.0)));
        let merged = clients(vec![on(1, Some(70)), on(2, Some(50))], &query);
        assert_eq!(merged.clients[0].left_at, Some(TimestampMs(70)));
    }

    #[test]
    fn events_come_from_the_most_current_node() {
        let page = |latest, has_more| events::Page {
            latest,
            has_more,
            unrecorded: 1,
            ..Default::default()
        };
        let merged = events(vec![page(7, false), page(9, true), page(8, false)]);
        assert_eq!((merged.latest, merged.has_more, merged.unrecorded), (9, true, 3));
    }
}
