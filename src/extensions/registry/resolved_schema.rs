//! A schema together with its references, so that it can be parsed without holding the lock on the
//! registry's state.

use crate::state::subject::{Name, context_of, qualify, split_prefix};
use crate::state::{Content, Error, ReferencedSchemas, Store};
use purlin_schema::{Reference, Schema};
use std::sync::Arc;

/// A schema with all that it refers to, ready to be parsed without the registry's state (`Store`).
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct ResolvedSchema {
    /// The schema's context, which is the namespace of its subjects and ids.
    pub(super) context: Name,
    pub(super) content: Arc<Content>,
    /// The schemas that it refers to, by subject and version.
    pub(super) referenced: ReferencedSchemas,
}

impl ResolvedSchema {
    pub(super) fn new(store: &Store, context: &str, content: Arc<Content>) -> Result<Self, Error> {
        let referenced = store.referenced(context, &content.references)?;
        Ok(Self { context: context.into(), content, referenced })
    }

    pub(super) fn bytes(&self) -> usize {
        self.referenced.values().chain([&self.content]).map(|content| content.bytes()).sum()
    }

    /// Parses a schema that a registry has accepted before.
    pub(super) fn parse(&self) -> Result<Schema, Error> {
        self.parse_as(false)
    }

    /// Parses strictly if `is_new`, and otherwise as leniently as a registered schema needs.
    pub(super) fn parse_as(&self, is_new: bool) -> Result<Schema, Error> {
        let lookup = |reference: &Reference| {
            let key = (qualify(&self.context, &reference.subject), reference.version);
            let mut source = self.referenced.get(&key)?.source();
            // A referenced schema's references are relative to its own context, so they get that
            // context as a prefix if it differs from this schema's.
            let context = context_of(&key.0);
            for nested in source.references.iter_mut().filter(|_| context != &*self.context) {
                if split_prefix(&nested.subject).0.is_none() {
                    let context = if context.is_empty() { "." } else { context };
                    nested.subject = format!(":{context}:{}", nested.subject);
                }
            }
            Some(source)
        };
        let parse = if is_new { Schema::parse } else { Schema::parse_registered };
        Ok(parse(&self.content.source(), &lookup)?)
    }
}
