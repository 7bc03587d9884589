//! Protobuf schemas and messages. `protox` parses the text, and `prost-reflect` links it.

mod built_in;
mod checks;
mod compile;
mod encode;
mod layout;
mod payload;
mod print;
mod rules;
mod shape;
mod walk;

use super::Dialect;
use super::compatibility::Comparison;
use super::document::Node;
use super::error::{Error, cause, quoted};
use super::source::{Dependency, StoredTexts, check_size};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use compile::{Checks, CompiledFile};
use layout::Layout;
use prost_reflect::{FileDescriptor, MessageDescriptor};

/// A linked `.proto` file.
pub(super) struct Protobuf {
    file: FileDescriptor,
    /// The required fields of each message that has any.
    required: payload::RequiredFields,
    /// The map entry messages that affect the indexes of nested messages.
    layout: Layout,
    /// The schema's texts with every map printed as a `map<>` field, which is how Purlin 0.1.1
    /// stored them. It is `None` unless the current texts differ, because they declare the entry of
    /// some map as a message.
    with_map_fields: Option<StoredTexts>,
}

/// The imports of a text that are not built in.
pub(super) fn imports(text: &str) -> Vec<String> {
    let imports = compile::imports(text);
    imports.into_iter().filter(|name| built_in::file(name).is_none()).collect()
}

impl Protobuf {
    /// Parses source text, or a `FileDescriptorProto` in base64. Returns the schema and the texts
    /// to store for it. Unless `strict` is set, it accepts mistakes that only protoc would refuse.
    pub(super) fn parse(
        text: &str,
        dependencies: &[Dependency],
        strict: bool,
    ) -> Result<(Protobuf, StoredTexts), Error> {
        catch_panic(Error::Invalid, || {
            let checks = if strict { Checks::Strict } else { Checks::Lenient };
            let mut compiled = match compile::compile(text, dependencies, checks) {
                Err(_) if !strict => {
                    let compiled = compile::compile(text, dependencies, Checks::AnyOptions)?;
                    return Ok((Protobuf::new(compiled, None), StoredTexts::new(text, text)?));
                }
                result => result?,
            };
            let plain = print::print(&compiled.file, &compiled.written, &compiled.layout, false);
            // A descriptor can express things that text cannot, so the printed text is compiled
            // again. The schema in use is then the one that is stored.
            if plain != text {
                check_size(&plain)?;
                compiled = CompiledFile {
                    layout: compiled.layout,
                    ..compile::compile(&plain, dependencies, checks)?
                };
            }
            let texts = |layout| {
                let [plain, normalized] = [false, true].map(|normalize| {
                    print::print(&compiled.file, &compiled.written, layout, normalize)
                });
                StoredTexts::new(&plain, &normalized)
            };
            let printed = texts(&compiled.layout)?;
            let fields = Layout::default();
            let with_map_fields =
                compiled.layout.declares_entries().then(|| texts(&fields)).transpose()?;
            Ok((Protobuf::new(compiled, with_map_fields), printed))
        })
    }

    fn new(
        CompiledFile { file, layout, .. }: CompiledFile,
        with_map_fields: Option<StoredTexts>,
    ) -> Self {
        Self {
            required: payload::required_fields(file.parent_pool()),
            file,
            layout,
            with_map_fields,
        }
    }

    pub(super) fn with_map_fields(&self) -> Option<&StoredTexts> {
        self.with_map_fields.as_ref()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        Vec::from_iter(self.layout.warning())
    }

    /// Refuses the message at `path` (see `message`) if Confluent's Java client would take that
    /// path for another message. Each map field implies a nested entry message, which that client
    /// does not count. A nested message that follows one map field thus has index 1, but 0 for
    /// Java.
    pub(super) fn check_path(&self, path: &[u32]) -> Result<(), Error> {
        let message = self.message(path)?;
        if self.layout.java_agrees(&self.file, path, &message) {
            return Ok(());
        }
        Err(Error::Payload(format!(
            "{} follows a map field, so Java would take its records for another message; register \
             a version that declares the nested messages before the map",
            message.full_name()
        )))
    }

    /// Encodes a JSON value as the message at `path`.
    pub(super) fn encode(
        &self,
        value: &Node,
        path: &[u32],
        dialect: Dialect,
    ) -> Result<Vec<u8>, Error> {
        let message = self.message(path)?;
        let is_assumed = || path.is_empty() && self.file.messages().nth(1).is_some();
        match catch_panic(Error::Payload, || {
            Ok(encode::encode(&message, value, &self.required, dialect)?)
        }) {
            Err(Error::Payload(cause))
                if cause.starts_with(encode::UNKNOWN_FIELD) && is_assumed() =>
            {
                Err(Error::Payload(format!(
                    "{cause}; no message was named, so the value is a {}",
                    message.full_name()
                )))
            }
            result => result,
        }
    }

    /// The file's descriptor in base64.
    pub(super) fn serialized(&self) -> String {
        STANDARD.encode(self.file.encode_to_vec())
    }

    /// The message at `path`, the indexes by which a Kafka record names a top-level or nested
    /// message. The empty path is the first message.
    pub(super) fn message(&self, path: &[u32]) -> Result<MessageDescriptor, Error> {
        // The path is first read with the implicit entry messages of maps counted, as most
        // serializers do. If that finds no ordinary message, it is read without them, as Java's
        // serializer may write it.
        let follow = |count_entries: bool| {
            layout::follow(&self.file, path, |m| count_entries || !m.is_map_entry())
        };
        follow(true).filter(|m| !m.is_map_entry()).or_else(|| follow(false)).ok_or_else(|| {
            Error::Payload(match path {
                [] => "the Protobuf schema has no message".to_owned(),
                _ => format!("the Protobuf schema has no message at the path {path:?}"),
            })
        })
    }

    /// The path of the one message whose full name is `name`, or ends with it.
    pub(super) fn message_path(&self, name: &str) -> Result<Vec<u32>, Error> {
        let all = messages(&self.file);
        let name = name.trim_start_matches('.');
        let suffix = format!(".{name}");
        let similar: Vec<_> = all.iter().filter(|m| m.full_name().ends_with(&suffix)).collect();
        let selected = match (all.iter().find(|m| m.full_name() == name), similar.as_slice()) {
            (Some(message), _) | (None, &[message]) => message,
            _ => {
                let names: Vec<&str> = all.iter().map(MessageDescriptor::full_name).collect();
                let name = quoted(name);
                let names = cause(&names.join(", "));
                let count = if similar.is_empty() { "no" } else { "more than one" };
                return Err(Error::Payload(format!(
                    "the schema has {count} message {name}; its messages are {names}"
                )));
            }
        };
        // A descriptor's path alternates between a field of `descriptor.proto` and an index.
        Ok(selected.path().iter().skip(1).step_by(2).map(|index| index.unsigned_abs()).collect())
    }

    /// Whether this schema reads all data of `writer`.
    pub(super) fn can_read(&self, writer: &Protobuf, comparison: &mut Comparison) -> bool {
        rules::can_read(&self.file, &writer.file, comparison)
    }
}

/// The messages of a file, also nested ones, except for the entries of maps.
fn messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    let mut all: Vec<_> = file.messages().collect();
    let mut next = 0;
    while let Some(message) = all.get(next).cloned() {
        all.extend(message.child_messages().filter(|nested| !nested.is_map_entry()));
        next += 1;
    }
    all
}

/// Runs `work`, and turns a panic into an error. `prost-reflect` assumes descriptors that protoc
/// has checked, and can panic on others.
fn catch_panic<T>(
    error: fn(String) -> Error,
    work: impl FnOnce() -> Result<T, Error>,
) -> Result<T, Error> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(error("the Protobuf schema is inconsistent; check it with protoc".to_owned()))
    })
}
