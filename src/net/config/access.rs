//! The authorisation settings.

use super::BrokerConfig;
use crate::security::access::Policy;

impl BrokerConfig {
    /// `authorizer.class.name`, `super.users` and `allow.everyone.if.no.acl.found`.
    #[doc(hidden)]
    pub fn access_policy(&self) -> Policy {
        Policy::from_settings(|name| self.get(name))
    }
}
