//! ACLs, users and quotas, on a node that requires a login.

mod admin;
mod leaks;
mod newest;
mod quotas;
mod shares;
mod table;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::OnceLock;

use aws_lc_rs::pbkdf2;
use purlin_base::protocol::messages::alter_user_scram_credentials::ScramCredentialUpsertion;
use purlin_base::protocol::messages::create_acls::AclCreation;
use purlin_base::protocol::messages::delete_acls::DeleteAclsFilter;
use purlin_base::protocol::{ErrorCode, Str};

use crate::common::msg;
use crate::harness::{Client, TestNode, eventually, fresh_name};

const OK: ErrorCode = ErrorCode::None;
const PASSWORD: &str = "correct horse";

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTION: i8 = 5;
const CLUSTER_NAME: &str = "kafka-cluster";

const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const CLUSTER_ACTION: i8 = 9;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const IDEMPOTENT_WRITE: i8 = 12;

const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// An operation, a resource type and a name.
type Right<'a> = (i8, i8, &'a str);

/// The node that these tests share. Its super user was created before it required a login.
fn node() -> SocketAddr {
    static SHARED: OnceLock<SocketAddr> = OnceLock::new();
    *SHARED.get_or_init(|| {
        let mut node = TestNode::start(&[]);
        assert_eq!(set_user(&mut node.client(), upsertion("admin")), OK);
        node.restart_with(&[
            ("purlin.security.protocol", "SASL_PLAINTEXT"),
            ("purlin.sasl.plain.without.tls.enable", "true"),
            ("authorizer.class.name", "standard"),
            ("super.users", "User:admin"),
            ("group.initial.rebalance.delay.ms", "0"),
        ]);
        let address = node.address();
        std::mem::forget(node);
        let mut admin = login(address, "admin").expect("a login");
        for key_type in [0, 1] {
            let find = msg!(find_coordinator::FindCoordinatorRequest { key_type, key: "k".into() });
            eventually(|| admin.call(&find, 3).error_code.is_ok().then_some(()));
        }
        address
    })
}

/// A SCRAM-SHA-256 credential for [`PASSWORD`].
fn upsertion(user: &str) -> ScramCredentialUpsertion {
    let (mut salted, rounds) = (vec![0; 32], NonZeroU32::new(4096).expect("not zero"));
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, b"salt", PASSWORD.as_bytes(), &mut salted);
    msg!(alter_user_scram_credentials::ScramCredentialUpsertion {
        name: user.into(),
        mechanism: 1,
        iterations: 4096,
        salt: "salt".into(),
        salted_password: salted.into(),
    })
}

fn set_user(client: &mut Client, upsertion: ScramCredentialUpsertion) -> ErrorCode {
    let request = msg!(alter_user_scram_credentials::AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion],
    });
    client.call(&request, 0).results[0].error_code
}

fn login(address: SocketAddr, user: &str) -> Option<Client> {
    let mut client = Client::connect(address);
    let handshake = msg!(sasl_handshake::SaslHandshakeRequest { mechanism: "PLAIN".into() });
    assert_eq!(client.call(&handshake, 1).error_code, OK);
    let auth_bytes = format!("\0{user}\0{PASSWORD}").into();
    let response = client.call(&msg!(sasl_authenticate::SaslAuthenticateRequest { auth_bytes }), 2);
    response.error_code.is_ok().then_some(client)
}

/// A new user without rights, and a connection of the super user to manage it.
struct User {
    name: String,
    client: Client,
    admin: Client,
}

impl User {
    fn new() -> Self {
        let name = fresh_name("user");
        let mut admin = login(node(), "admin").expect("a login");
        assert_eq!(set_user(&mut admin, upsertion(&name)), OK);
        Self { client: login(node(), &name).expect("a login"), admin, name }
    }

    fn principal(&self) -> Str {
        format!("User:{}", self.name).into()
    }

    fn acl(&self, permission_type: i8, (operation, resource_type, name): Right<'_>) -> AclCreation {
        msg!(create_acls::AclCreation {
            resource_type,
            resource_name: name.into(),
            resource_pattern_type: LITERAL,
            principal: self.principal(),
            host: "*".into(),
            operation,
            permission_type,
        })
    }

    fn create(&mut self, creations: Vec<AclCreation>) -> Vec<ErrorCode> {
        let response = self.admin.call(&msg!(create_acls::CreateAclsRequest { creations }), 3);
        response.results.iter().map(|row| row.error_code).collect()
    }

    fn add(&mut self, permission: i8, rights: &[Right<'_>]) {
        let acls = rights.iter().map(|right| self.acl(permission, *right)).collect();
        assert_eq!(self.create(acls), vec![OK; rights.len()]);
    }

    /// A filter for all ACLs of this user.
    fn filter(&self) -> DeleteAclsFilter {
        msg!(delete_acls::DeleteAclsFilter {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            principal_filter: Some(self.principal()),
            operation: 1,
            permission_type: 1,
        })
    }

    fn revoke_all(&mut self) {
        let request = msg!(delete_acls::DeleteAclsRequest { filters: vec![self.filter()] });
        assert_eq!(self.admin.call(&request, 3).filter_results[0].error_code, OK);
    }
}
