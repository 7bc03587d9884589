//! One client, tenant, disk or background job must not hurt the rest.

mod exposure;
mod memory;
mod random;
mod responses;
mod storage;
pub mod tenant_node;
mod tenants;
mod unread_responses;
