//! The user who set up a group's dead letters. They are written with that user's rights.

use crate::metadata::Image;
use crate::metadata::state::configs::share::DeadLetters;
use crate::metadata::state::configs::validation::Validation;
use crate::security::access::{Operation, Policy, Resource};
use crate::security::access::{Principal, Session};

/// `None` for a user whom no ACL restricted.
pub(crate) struct Author(Option<Session>);

impl Author {
    pub(crate) fn of(policy: &Policy, session: &Session) -> Self {
        Self(policy.restricts(&session.principal).then(|| session.clone()))
    }

    /// The stored form: the address, a space and the user's name; or nothing.
    pub(crate) fn encode(&self) -> String {
        self.0.iter().map(|it| format!("{} {}", it.address, it.principal.name())).collect()
    }

    pub(super) fn decode(text: &str) -> Self {
        Self(text.split_once(' ').and_then(|(address, user)| {
            Some(Session {
                principal: Principal::user(user),
                address: address.parse().ok()?,
                listener: "".into(),
            })
        }))
    }

    /// Names the first right that letters from `sources` need, and the user lacks.
    pub(crate) fn check(
        &self,
        policy: &Policy,
        image: &Image,
        letters: &DeadLetters,
        sources: &[&str],
    ) -> Result<(), String> {
        let Some(session) = &self.0 else { return Ok(()) };
        let allows = |operation, resource| {
            policy.allows(image.state().access(), session, operation, resource)
        };
        let user = session.principal.as_str();
        let further = match image.topic_by_name(&letters.topic) {
            None => (letters.auto_create && !allows(Operation::Create, Resource::CLUSTER))
                .then_some(Operation::Create),
            // Letters are not validated, which is as good as turning validation off.
            Some(topic) => Validation::of(image.state(), &topic.name)
                .filter(|_| letters.copies_record)
                .map(|_| Operation::AlterConfigs),
        };
        let mut needed = [Operation::Write].into_iter().chain(further);
        if let Some(operation) = needed.find(|it| !allows(*it, Resource::topic(&letters.topic))) {
            return Err(format!(
                "{user:?} needs {operation} on the dead-letter topic {:?}",
                letters.topic
            ));
        }
        if letters.copies_record
            && !sources.iter().all(|it| allows(Operation::Read, Resource::topic(it)))
        {
            return Err(format!(
                "{user:?} needs Read on every topic whose records the dead letters copy"
            ));
        }
        Ok(())
    }
}
