//! DeleteGroups: groups without members are forgotten, with their offsets (KIP-229).

use super::groups;
use crate::coordinator::{Request, Response};
use crate::kafka::dispatch::{Broker, Call};
use crate::protocol::messages::delete_groups::{
    DeleteGroupsRequestV3, DeleteGroupsResponseV3, DeletedGroupV3,
};

/// Answers the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DeleteGroupsRequestV3,
) -> DeleteGroupsResponseV3 {
    let open = |response| match response {
        Response::DeleteGroup(group) => Some(DeletedGroupV3::new(group.group_id, group.error_code)),
        _ => None,
    };
    let (names, missing) = (request.groups_names, DeletedGroupV3::new);
    let results = groups::ask_each(broker, call, names, Request::DeleteGroup, open, missing).await;
    DeleteGroupsResponseV3 { results, ..Default::default() }
}
