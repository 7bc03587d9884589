//! The APIs that manage ACLs and users.

use crate::common::msg;
use purlin_base::protocol::messages::describe_acls::DescribeAclsRequest;

use super::*;

const INVALID: ErrorCode = ErrorCode::InvalidRequest;

fn describe(filter: DeleteAclsFilter) -> DescribeAclsRequest {
    msg!(describe_acls::DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    })
}

#[test]
fn acl_apis_are_disabled_without_an_authorizer() {
    let mut client = Client::shared();
    let create = msg!(create_acls::CreateAclsRequest { creations: vec![Default::default()] });
    let delete = msg!(delete_acls::DeleteAclsRequest { filters: vec![Default::default()] });
    let codes = [
        client.call(&DescribeAclsRequest::default(), 3).error_code,
        client.call(&create, 3).results[0].error_code,
        client.call(&delete, 3).filter_results[0].error_code,
    ];
    assert_eq!(codes, [ErrorCode::SecurityDisabled; 3]);
}

#[test]
fn filters_select_acls_by_name_and_pattern_type() {
    let mut user = User::new();
    user.add(ALLOW, &["logs", "logs", "*", "other"].map(|name| (READ, TOPIC, name)));
    let prefixes = ["lo", "logs"].map(|name| AclCreation {
        resource_pattern_type: PREFIXED,
        ..user.acl(ALLOW, (READ, TOPIC, name))
    });
    assert_eq!(user.create(prefixes.to_vec()), [OK; 2]);
    let cases: [(i8, &[&str]); 4] = [
        (1, &["logs", "logs"]),
        (2, &["*", "logs", "lo", "logs"]),
        (LITERAL, &["logs"]),
        (PREFIXED, &["logs"]),
    ];
    for (pattern_type_filter, expected) in cases {
        let resource_name_filter = Some("logs".into());
        let filter =
            DeleteAclsFilter { pattern_type_filter, resource_name_filter, ..user.filter() };
        let found = user.admin.call(&describe(filter), 3).resources;
        assert_eq!(found.iter().map(|it| &*it.resource_name).collect::<Vec<_>>(), expected);
        assert!(found.iter().all(|resource| resource.acls.len() == 1));
    }

    let prefixed = DeleteAclsFilter { pattern_type_filter: PREFIXED, ..user.filter() };
    let filters = vec![prefixed, DeleteAclsFilter { operation: 0, ..user.filter() }];
    let results =
        user.admin.call(&msg!(delete_acls::DeleteAclsRequest { filters }), 3).filter_results;
    let outcomes = results.iter().map(|result| (result.error_code, result.matching_acls.len()));
    assert_eq!(outcomes.collect::<Vec<_>>(), [(OK, 2), (INVALID, 0)]);
    let all = describe(user.filter());
    assert_eq!(user.admin.call(&all, 3).resources.len(), 3);
}

#[test]
fn an_invalid_acl_is_refused_alone_and_hosts_are_enforced() {
    let mut user = User::new();
    let topic = user.admin.create("hosts", 1, &[]);
    let valid = user.acl(ALLOW, (READ, TOPIC, &topic.name));
    let from = |host: &str| AclCreation { host: host.into(), ..valid.clone() };
    let acls = vec![
        from("example.com"),
        AclCreation { principal: "alice".into(), ..valid.clone() },
        AclCreation { resource_name: "".into(), ..valid.clone() },
        AclCreation { resource_type: CLUSTER, ..valid.clone() },
        AclCreation { operation: 1, ..valid.clone() },
        from("10.0.0.0/8"),
    ];
    assert_eq!(user.create(acls), [INVALID, INVALID, INVALID, INVALID, INVALID, OK]);
    assert_eq!(user.client.fetch(&topic, 0).error_code, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(user.create(vec![from("127.0.0.0/8")]), [OK]);
    assert_eq!(user.client.fetch(&topic, 0).error_code, OK);
    assert_eq!(user.create(vec![valid.clone(); 10_001])[0], ErrorCode::PolicyViolation);
}

#[test]
fn credentials_are_validated_exported_and_deleted() {
    let User { name, mut admin, .. } = User::new();
    let valid = upsertion(&name);
    let unacceptable = [
        ScramCredentialUpsertion { iterations: 4095, ..valid.clone() },
        ScramCredentialUpsertion { iterations: 16_385, ..valid.clone() },
        ScramCredentialUpsertion { name: "".into(), ..valid.clone() },
        ScramCredentialUpsertion { salt: "".into(), ..valid.clone() },
        ScramCredentialUpsertion { mechanism: 2, ..valid.clone() },
    ];
    for item in unacceptable {
        assert_eq!(set_user(&mut admin, item), ErrorCode::UnacceptableCredential);
    }
    let unknown = ScramCredentialUpsertion { mechanism: 3, ..valid.clone() };
    assert_eq!(set_user(&mut admin, unknown), ErrorCode::UnsupportedSaslMechanism);

    let users =
        Some(vec![msg!(describe_user_scram_credentials::UserName { name: valid.name.clone() })]);
    let mut describe =
        msg!(describe_user_scram_credentials::DescribeUserScramCredentialsRequest { users });
    let info =
        msg!(describe_user_scram_credentials::CredentialInfo { mechanism: 1, iterations: 4096 });
    assert_eq!(admin.call(&describe, 0).results[0].credential_infos, [info]);
    describe.unknown_tagged_fields.push(10_200, "".into());
    let exported = admin.call(&describe, 0).results.remove(0).credential_infos.remove(0);

    let mut delete = msg!(alter_user_scram_credentials::AlterUserScramCredentialsRequest {
        deletions: vec![msg!(alter_user_scram_credentials::ScramCredentialDeletion {
            name: valid.name.clone(),
            mechanism: 1,
        })],
        upsertions: vec![valid.clone()],
    });
    for expected in [ErrorCode::DuplicateResource, OK, ErrorCode::ResourceNotFound] {
        assert_eq!(admin.call(&delete, 0).results[0].error_code, expected);
        delete.upsertions.clear();
    }
    assert_eq!(admin.call(&describe, 0).results[0].error_code, ErrorCode::ResourceNotFound);
    assert!(login(node(), &name).is_none());

    let imported = ScramCredentialUpsertion {
        salt: "".into(),
        salted_password: "".into(),
        unknown_tagged_fields: exported.unknown_tagged_fields,
        ..valid
    };
    assert_eq!(set_user(&mut admin, imported), OK);
    assert!(login(node(), &name).is_some());
}
