//! Encodes the key and the value of a record that is produced from the web console. By default it
//! uses the schema registry's subject `TOPIC-key` or `TOPIC-value`, if that exists.

use crate::api::call::Call;
use crate::error::Error;
use crate::fan_out::NODE_WAIT;
use crate::fields::Fields;
use crate::limits::console::DECODING_BYTES_MAX;
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_records::schema_client::{self as schemas, Registry, Selector};
use purlin_records::typed::{Encoder, NumberFormat, Part};
use purlin_schema::{Input, WorkBudget};
use purlin_security::access::{Operation, Resource};
use std::time::Instant;

/// The fields of a produce request that choose a number format or a schema.
pub(super) const FIELDS: [&str; 8] = [
    "key_format",
    "key_subject",
    "key_version",
    "key_message",
    "value_format",
    "value_subject",
    "value_version",
    "value_message",
];

/// Encodes the key and the value of one record, and collects warnings.
pub(super) struct PartEncoder<'a> {
    /// The console request that is being served, with its user's permissions.
    call: &'a Call<'a>,
    registry: &'a Registry,
    /// The fields of the request's body.
    fields: Fields<'a>,
    warnings: Vec<String>,
}

impl<'a> PartEncoder<'a> {
    pub(super) fn new(call: &'a Call<'a>, registry: &'a Registry, fields: Fields<'a>) -> Self {
        Self { call, registry, fields, warnings: Vec::new() }
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        self.warnings
    }

    /// Encodes a key or a value. Returns `None` if the text is sent as it is.
    pub(super) async fn encode(&mut self, part: Part, text: Bytes) -> Result<Option<Bytes>, Error> {
        let Some(encoder) = self.encoder(part).await? else { return Ok(None) };
        self.warnings.extend(encoder.warnings());
        let permit = self.call.console.record_reads.take(self.call.user()).await;
        let encode = move || {
            let _permit = permit;
            let started = Instant::now();
            encoder.encode(
                part,
                Input::Json(&text),
                &WorkBudget::new(DECODING_BYTES_MAX, &|| started.elapsed() > NODE_WAIT),
            )
        };
        let encoded = spawn::blocking("encode record", encode).await.ok_or(Error::Internal)?;
        let encoded = encoded.map_err(|cause| {
            Error::BadRequest(format!(
                "the {} does not fit its schema or format: {cause}",
                part.name()
            ))
        })?;
        self.warnings.extend(encoded.warning);
        Ok(Some(encoded.bytes.into()))
    }

    /// The encoder that the request chooses for the key or the value, or `None` if it needs none.
    async fn encoder(&mut self, part: Part) -> Result<Option<Encoder>, Error> {
        let fields = self.fields;
        let name = part.name();
        let text = |suffix| fields.text(&format!("{name}_{suffix}"));
        let subject = text("subject")?;
        let message = text("message")?;
        let version = fields.int(&format!("{name}_version"), 1)?;
        let needs_schema = subject.is_some() || message.is_some() || version.is_some();
        match (text("encoding")?, text("format")?, needs_schema) {
            (None, None, _) if needs_schema || self.call.local.has_schemas => {}
            (_, None, false) => return Ok(None),
            (None, Some(format), false) => {
                let format = format
                    .parse::<NumberFormat>()
                    .map_err(|cause| Error::BadRequest(format!("{name}_format {cause}")))?;
                return Ok(Some(format.into()));
            }
            _ => {
                return Err(Error::BadRequest(format!(
                    "give the {name} only one of an encoding, a format and a subject"
                )));
            }
        }
        let default_subject = format!("{}-{name}", fields.required("topic")?);
        let subject = subject.unwrap_or(&default_subject);
        if !needs_schema
            && !self.call.permissions.allows(Operation::Describe, Resource::subject(subject))
        {
            self.warnings.push(format!(
                "the {name} was sent as text: you may not see whether the subject {subject} exists"
            ));
            return Ok(None);
        }
        let versions = match self.registry.versions(subject, false).await {
            Err(error)
                if !needs_schema && (error.is_not_found() || error == schemas::Error::Absent) =>
            {
                return Ok(None);
            }
            result => result?,
        };
        self.call.permissions.require(
            Operation::Read,
            Resource::subject(subject),
            "encode with this subject",
        )?;
        if part == Part::Key && version.is_none() && versions.len() > 1 {
            self.warnings.push(format!("the key has the latest version of {subject}, so it neither replaces nor deletes keys of other versions"));
        }
        match Encoder::new(
            self.registry,
            subject,
            version.map_or(Selector::Latest, Selector::Number),
            message,
        )
        .await
        {
            Err(schemas::Error::Invalid(cause)) => {
                Err(Error::BadRequest(format!("subject {subject}: {cause}")))
            }
            result => Ok(Some(result?)),
        }
    }
}
