//! The flags that describe ACLs, and their expansion into ACLs or filters.

use crate::user::groups::group_name;
use purlin_base::ordered::SortDyn as _;
use purlin_security::access::{
    Acl, AclFilter, CLUSTER_NAME, GROUP_PREFIX, NameMatch, Operation, PatternType, Permission,
    Principal, ResourceType, WILDCARD,
};

/// The resources of a command.
#[derive(Debug, clap::Args)]
pub(super) struct ResourceFlags {
    /// A topic, or '*' for all; may be repeated
    #[arg(short = 't', long, value_name = "NAME", help_heading = "Resources")]
    topic: Vec<String>,
    /// A consumer group, or '*' for all; may be repeated
    #[arg(short = 'g', long, value_name = "NAME", help_heading = "Resources")]
    group: Vec<String>,
    /// A transactional id, or '*' for all; may be repeated
    #[arg(long, value_name = "ID", help_heading = "Resources")]
    transactional_id: Vec<String>,
    /// A subject of the schema registry, or '*' for all; may be repeated
    #[arg(long, value_name = "NAME", help_heading = "Resources")]
    subject: Vec<String>,
    /// The cluster
    #[arg(long, help_heading = "Resources")]
    cluster: bool,
}

/// The operations of a command.
#[derive(Debug, clap::Args)]
pub(super) struct OperationFlags {
    /// Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, ClusterAction,
    /// IdempotentWrite or All
    #[arg(long, value_name = "OPERATION,…", value_delimiter = ',', help_heading = "Operations")]
    operation: Vec<Operation>,
    /// Write, Describe and Create on the topics; Write and Describe on the transactional ids; Read
    /// and Write on the subjects
    #[arg(long, requires = "topic", help_heading = "Operations")]
    producer: bool,
    /// Read and Describe on the topics; Read on the groups and subjects
    #[arg(long, requires_all = ["topic", "group"], help_heading = "Operations")]
    consumer: bool,
}

/// Flags that describe ACLs.
#[derive(Debug, clap::Args)]
pub(super) struct AclFlags {
    /// A user, or '*' for everyone; may be repeated
    #[arg(short = 'u', long, value_name = "NAME", value_parser = user)]
    user: Vec<String>,
    /// A group of users, which ACLs call Group:NAME; may be repeated
    #[arg(long, value_name = "NAME", value_parser = group_name)]
    user_group: Vec<String>,
    #[command(flatten)]
    resources: ResourceFlags,
    /// The names are prefixes
    #[arg(long, help_heading = "Resources")]
    prefix: bool,
    #[command(flatten)]
    operations: OperationFlags,
    /// Deny instead of allow; a Deny always wins
    #[arg(long, help_heading = "Operations")]
    deny: bool,
    /// A client address or CIDR range; may be repeated [default: every host]
    #[arg(long, value_name = "ADDRESS")]
    host: Vec<String>,
}

/// Parses `--user`, and keeps it as it was typed: only a new ACL refuses a doubtful name.
fn user(text: &str) -> Result<String, String> {
    Principal::parse(text).map(|_| text.to_owned())
}

/// The values of a repeated flag. An absent flag gives one `None`, which matches anything in a
/// filter.
fn values_or_match_any<T: Clone>(values: &[T]) -> Vec<Option<T>> {
    if values.is_empty() { vec![None] } else { values.iter().cloned().map(Some).collect() }
}

impl ResourceFlags {
    /// Every resource that the flags name, with its type.
    pub(super) fn all(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::Subject, &self.subject),
        ];
        let named =
            named.into_iter().flat_map(|(kind, all)| all.iter().map(move |name| (kind, &**name)));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME))).collect()
    }
}

impl OperationFlags {
    fn is_empty(&self) -> bool {
        self.operation.is_empty() && !self.producer && !self.consumer
    }

    /// The operations for one type of resource. With `includes_create`, `--producer` also stands
    /// for Create on topics, which a producer needs only for new topics.
    pub(super) fn for_resource(
        &self,
        kind: ResourceType,
        includes_create: bool,
    ) -> Result<Vec<Operation>, String> {
        use Operation::{Create, Describe, Read, Write};
        let mut operations = self.operation.clone();
        if self.producer && matches!(kind, ResourceType::Topic | ResourceType::TransactionalId) {
            operations.extend([Write, Describe]);
            operations.extend((includes_create && kind == ResourceType::Topic).then_some(Create));
        }
        match kind {
            ResourceType::Topic if self.consumer => operations.extend([Read, Describe]),
            ResourceType::Group if self.consumer => operations.push(Read),
            _ => {}
        }
        if kind == ResourceType::Subject && (self.producer || self.consumer) {
            operations.push(Read);
            operations.extend(self.producer.then_some(Write));
        }
        operations.sort_dyn();
        operations.dedup();
        if operations.is_empty() {
            return Err(format!("no operation is given for the {kind}; add --operation"));
        }
        Ok(operations)
    }
}

impl AclFlags {
    pub(super) fn users(&self) -> Vec<Principal> {
        self.user.iter().filter_map(|text| Principal::parse(text).ok()).collect()
    }

    fn principals(&self) -> Vec<String> {
        let groups = self.user_group.iter().map(|name| format!("{GROUP_PREFIX}{name}"));
        self.users().iter().map(Principal::to_string).chain(groups).collect()
    }

    /// The principals to look for among the stored ACLs. Kafka's API also stores principals of other
    /// types, such as `user:alice`, so `--user` with such a name finds those too.
    fn stored_principals(&self) -> Vec<String> {
        let is_other_type = |text: &&String| {
            text.split_once(':').is_some_and(|(kind, _)| !matches!(kind, "User" | "Group"))
        };
        let mut principals = self.principals();
        principals.extend(self.user.iter().filter(is_other_type).cloned());
        principals
    }

    fn pattern_type(&self, kind: ResourceType) -> PatternType {
        let is_prefix = self.prefix && kind != ResourceType::Cluster;
        if is_prefix { PatternType::Prefixed } else { PatternType::Literal }
    }

    fn permission(&self) -> Permission {
        if self.deny { Permission::Deny } else { Permission::Allow }
    }

    /// Builds the ACLs for `acl add`, one for each combination of the flags' values.
    pub(super) fn to_add(&self) -> Result<Vec<Acl>, String> {
        if self.principals().is_empty()
            || self.resources.all().is_empty()
            || self.operations.is_empty()
        {
            return Err(
                "an ACL needs --user or --user-group; --topic, --group, --transactional-id, \
                        --subject or --cluster; and --operation, --producer or --consumer"
                    .to_owned(),
            );
        }
        self.user.iter().try_for_each(|text| Principal::parse_for_new_acl(text).map(drop))?;
        let acl = |filter: AclFilter| {
            let resource_type = filter.resource_type?;
            Some(Acl {
                resource_type,
                pattern_type: self.pattern_type(resource_type),
                name: filter.name?,
                principal: filter.principal?,
                host: filter.host.unwrap_or_else(|| WILDCARD.to_owned()),
                operation: filter.operation?,
                permission: self.permission(),
            })
        };
        let filters = self.filters(&self.principals())?;
        let mut acls: Vec<Acl> = filters.into_iter().filter_map(acl).collect();
        acls.sort_dyn();
        acls.dedup();
        acls.iter().try_for_each(|acl| acl.check().and_then(|()| acl.check_effect()))?;
        Ok(acls)
    }

    /// Builds the filters for `acl remove`, in which names match exactly. A Deny is removed only
    /// with `--deny`, because removing it grants access.
    pub(super) fn to_remove(&self) -> Result<Vec<AclFilter>, String> {
        if self.principals().is_empty() && self.resources.all().is_empty() {
            return Err("name a --user, a --user-group or a resource; this would remove every ACL"
                .to_owned());
        }
        let mut filters = self.to_list()?;
        for filter in &mut filters {
            filter.permission = Some(self.permission());
            if let Some(kind) = filter.resource_type {
                filter.name_match = NameMatch::Exact(self.pattern_type(kind));
            }
        }
        Ok(filters)
    }

    /// Builds the filters for `acl list`.
    pub(super) fn to_list(&self) -> Result<Vec<AclFilter>, String> {
        self.filters(&self.stored_principals())
    }

    /// Builds one filter for each combination of `principals` and the other flags' values. An absent
    /// flag matches anything.
    pub(super) fn filters(&self, principals: &[String]) -> Result<Vec<AclFilter>, String> {
        let mut filters = Vec::new();
        for resource in values_or_match_any(&self.resources.all()) {
            let operations = match resource {
                Some((kind, _)) if !self.operations.is_empty() => {
                    self.operations.for_resource(kind, true)?
                }
                _ => self.operations.operation.clone(),
            };
            let base = AclFilter {
                resource_type: resource.map(|(kind, _)| kind),
                name: resource.map(|(_, name)| name.to_owned()),
                name_match: match self.prefix {
                    true => NameMatch::Exact(PatternType::Prefixed),
                    false => NameMatch::Selecting,
                },
                permission: self.deny.then_some(Permission::Deny),
                ..AclFilter::default()
            };
            for principal in values_or_match_any(principals) {
                for host in values_or_match_any(&self.host) {
                    filters.extend(values_or_match_any(&operations).into_iter().map(|operation| {
                        AclFilter {
                            principal: principal.clone(),
                            host: host.clone(),
                            operation,
                            ..base.clone()
                        }
                    }));
                }
            }
        }
        Ok(filters)
    }
}
