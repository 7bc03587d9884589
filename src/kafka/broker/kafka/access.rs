//! What the sender of a request may do.
//!
//! Every check reads the current ACLs, so a revocation also reaches requests that are waiting.

use purlin_base::env::sync::Mutex;
use std::sync::Arc;

use super::context::Context;
use purlin_base::protocol::{ApiKey, ErrorCode};
use purlin_base::types::{NodeId, TopicId, TopicName};
use purlin_coordinator::group::Viewer;
use purlin_metadata::Image;
use purlin_security::access::{EnforcedRules, Operation, Policy, Resource, ResourceType, Session};
use purlin_settings::config::BrokerConfig;

/// The ACL checks for one request. The request is *restricted* if ACLs apply to its sender. The
/// default is unrestricted, and allows everything.
#[derive(Debug, Clone, Default)]
pub(super) struct Access(Option<(Arc<Restrictions>, ApiKey)>);

/// The checks of one connection whose principal is subject to ACLs.
#[derive(Debug)]
pub(super) struct Restrictions {
    policy: Arc<Policy>,
    session: Arc<Session>,
    metadata: purlin_metadata::Handle,
    node: NodeId,
    config: Arc<BrokerConfig>,
    /// Caches the last topic that the connection was allowed to read.
    last_readable: LastAllowed,
    /// Caches the last topic that the connection was allowed to write.
    last_writable: LastAllowed,
}

/// The topic that was last allowed, and the revision of the rules at the time.
type LastAllowed = Mutex<Option<(u64, TopicName)>>;

impl Restrictions {
    /// The checks for `session`, or `None` without an authoriser and for super users.
    pub(super) fn of(
        policy: &Arc<Policy>,
        session: &Arc<Session>,
        context: &Context,
    ) -> Option<Arc<Self>> {
        policy.restricts(&session.principal).then(|| {
            let policy = Arc::clone(policy);
            let session = Arc::clone(session);
            Arc::new(Self {
                policy,
                session,
                metadata: context.metadata.clone(),
                node: context.node_id,
                config: Arc::clone(&context.config),
                last_readable: Mutex::default(),
                last_writable: Mutex::default(),
            })
        })
    }

    /// The ACL rules in the metadata `image`, as this node applies them.
    fn enforced_rules<'a>(&self, image: &'a Image) -> EnforcedRules<'a> {
        image.enforced(self.node, &self.config)
    }
}

impl Access {
    pub(super) fn new(restrictions: Option<&Arc<Restrictions>>, api: ApiKey) -> Self {
        Self(restrictions.map(|restrictions| (Arc::clone(restrictions), api)))
    }

    pub(super) fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Returns true if the request is unrestricted, and otherwise what `decide` returns.
    fn unrestricted_or(&self, decide: impl FnOnce(&Restrictions, &Image, ApiKey) -> bool) -> bool {
        self.0.as_ref().is_none_or(|(this, api)| decide(this, &this.metadata.image(), *api))
    }

    /// Whether the sender may do `operation`. A denial is written to the audit log.
    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.unrestricted_or(|this, image, api| {
            let rules = this.enforced_rules(image);
            this.policy.authorize(rules, &this.session, operation, resource, api.name())
        })
    }

    /// As `may`, but a denial is not audited. It is for filtering listings, and for trying the
    /// first of two rights of which either is enough.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.unrestricted_or(|this, image, _| {
            this.policy.allows(this.enforced_rules(image), &this.session, operation, resource)
        })
    }

    /// Whether a listing may show this topic.
    pub(super) fn may_list_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(name))
    }

    pub(super) fn may_write_some_topic(&self) -> bool {
        self.unrestricted_or(|this, image, _| {
            let rules = this.enforced_rules(image);
            this.policy.allows_any(rules, &this.session, Operation::Write, ResourceType::Topic)
        })
    }

    /// Whether the sender may create this topic. Create on the cluster covers every topic.
    pub(super) fn may_create_topic(&self, name: &str) -> bool {
        self.allows(Operation::Create, Resource::CLUSTER)
            || self.may(Operation::Create, Resource::topic(name))
    }

    /// As [`Self::may`] with Read. A fetch asks once per partition, so the last topic is cached.
    pub(super) fn may_read(&self, topic: &TopicName) -> bool {
        self.may_cached(Operation::Read, topic, |this| &this.last_readable)
    }

    /// As [`Self::may`] with Write. Every produce request asks, so the last topic is cached.
    pub(super) fn may_write(&self, topic: &TopicName) -> bool {
        self.may_cached(Operation::Write, topic, |this| &this.last_writable)
    }

    fn may_cached(
        &self,
        operation: Operation,
        topic: &TopicName,
        cache: fn(&Restrictions) -> &LastAllowed,
    ) -> bool {
        self.unrestricted_or(|this, image, _| {
            let revision = this.enforced_rules(image).revision();
            let mut last = cache(this).lock();
            if last.as_ref().is_some_and(|(at, name)| *at == revision && name == topic) {
                return true;
            }
            let is_allowed = self.may(operation, Resource::topic(topic.as_str()));
            *last = is_allowed.then(|| (revision, topic.clone()));
            is_allowed
        })
    }

    /// Looks up the name of the topic with this id. Always `None` for an unrestricted request.
    pub(super) fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        let image = self.0.as_ref()?.0.metadata.image();
        image.topic_by_id(id).map(|topic| topic.name.clone())
    }

    /// Whether the topic does not exist. Always false for an unrestricted request.
    pub(super) fn is_topic_missing(&self, name: &str) -> bool {
        !self.unrestricted_or(|_, image, _| image.topic_by_name(name).is_some())
    }

    /// Checks `operation` on the topic with this `id`, or with this `name` if the id is zero.
    pub(super) fn check_topic(
        &self,
        operation: Operation,
        name: &str,
        id: TopicId,
    ) -> Result<(), ErrorCode> {
        let is_allowed = if id.is_zero() || !self.is_restricted() {
            self.may(operation, Resource::topic(name))
        } else {
            let name = self.topic_name(id).ok_or(ErrorCode::UnknownTopicId)?;
            self.may(operation, Resource::topic(name.as_str()))
        };
        is_allowed.then_some(()).ok_or(ErrorCode::TopicAuthorizationFailed)
    }

    /// Clears the bits of those `operations` that the sender may not do on `resource`. The bits are
    /// those of KIP-430's authorized operations. `i32::MIN` means "not requested", and is kept.
    pub(super) fn operations(&self, operations: i32, resource: Resource<'_>) -> i32 {
        let bit = |operation: &Operation| 1 << (*operation as i8);
        let requested = Operation::ALL.iter().filter(|operation| operations & bit(operation) != 0);
        let denied = requested.filter(|operation| !self.allows(**operation, resource));
        denied.fold(operations, |left, operation| left & !bit(operation))
    }

    /// Returns a filter that passes the topics that the sender may describe. It limits what a
    /// subscription by regular expression matches. `None` if the request is unrestricted.
    pub(super) fn viewer(&self) -> Option<Viewer> {
        let (this, _) = self.0.as_ref()?;
        let image = this.metadata.image();
        let enforced = this.enforced_rules(&image);
        // These are the user's groups in the login token, which ACLs can name.
        let applies_groups = enforced.applies_groups;
        let token_revision = if applies_groups { this.session.groups.revision() } else { 0 };
        let rules = Arc::clone(image.state().access());
        let policy = Arc::clone(&this.policy);
        let session = Arc::clone(&this.session);
        Some(Viewer::new(enforced.revision().wrapping_add(token_revision), move |topic| {
            let enforced = EnforcedRules { rules: &rules, applies_groups };
            policy.allows(enforced, &session, Operation::Describe, Resource::topic(topic))
        }))
    }
}
