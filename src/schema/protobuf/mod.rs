//! Protobuf schemas and messages. `protox` parses the text, and `prost-reflect` links it.

mod built_in;
mod checks;
mod compile;
mod payload;
mod print;
mod rules;
mod walk;

use super::compatibility::Findings;
use super::error::{Error, cause, quoted};
use super::source::{Dependency, Printed, check_size};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{FileDescriptor, MessageDescriptor};

/// A linked `.proto` file.
pub(super) struct Protobuf {
    file: FileDescriptor,
    required: payload::Required,
}

/// The imports of a text that are not built in.
pub(super) fn imports(text: &str) -> Vec<String> {
    let imports = compile::imports(text);
    imports.into_iter().filter(|name| built_in::file(name).is_none()).collect()
}

impl Protobuf {
    /// Parses source text, or a `FileDescriptorProto` in base64. Unless `strict`, what only protoc
    /// would refuse passes.
    pub(super) fn parse(
        text: &str,
        dependencies: &[Dependency],
        strict: bool,
    ) -> Result<(Protobuf, Printed), Error> {
        guarded(Error::Invalid, || {
            let (mut file, mut written) = compile::compile(text, dependencies, strict)?;
            let mut plain = print::print(&file, &written, false);
            // A descriptor can say what no text can. The schema in use is the one that is stored.
            if plain != text {
                check_size(&plain)?;
                (file, written) = compile::compile(&plain, dependencies, strict)?;
                plain = print::print(&file, &written, false);
            }
            let printed = Printed::new(&plain, &print::print(&file, &written, true))?;
            let required = payload::required_fields(file.parent_pool());
            Ok((Protobuf { file, required }, printed))
        })
    }

    /// The file's descriptor in base64.
    pub(super) fn serialized(&self) -> String {
        STANDARD.encode(self.file.encode_to_vec())
    }

    /// The message that a record's path leads to. The empty path is the first message.
    pub(super) fn message(&self, path: &[u32]) -> Result<MessageDescriptor, Error> {
        let (&first, rest) = path.split_first().unwrap_or((&0, &[]));
        // Most serializers count the hidden entry messages of maps, but Java's can leave them out.
        let follow = |count_entries: bool| {
            rest.iter().try_fold(self.file.messages().nth(first as usize)?, |outer, &index| {
                let nested = outer.child_messages();
                nested.filter(|m| count_entries || !m.is_map_entry()).nth(index as usize)
            })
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
        let found = match (all.iter().find(|m| m.full_name() == name), similar.as_slice()) {
            (Some(message), _) | (None, &[message]) => message,
            _ => {
                let names: Vec<&str> = all.iter().map(MessageDescriptor::full_name).collect();
                let (name, names) = (quoted(name), cause(&names.join(", ")));
                let count = if similar.is_empty() { "no" } else { "more than one" };
                return Err(Error::Payload(format!(
                    "the schema has {count} message {name}; its messages are {names}"
                )));
            }
        };
        // A descriptor's path alternates between a field of `descriptor.proto` and an index.
        Ok(found.path().iter().skip(1).step_by(2).map(|index| index.unsigned_abs()).collect())
    }

    /// Whether this schema reads all data of `writer`.
    pub(super) fn reads(&self, writer: &Protobuf, findings: &mut Findings) -> bool {
        rules::reads(&self.file, &writer.file, findings)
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

/// `prost-reflect` assumes descriptors that protoc has checked, and can panic on others.
fn guarded<T>(
    error: fn(String) -> Error,
    work: impl FnOnce() -> Result<T, Error>,
) -> Result<T, Error> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(error("the Protobuf schema is inconsistent; check it with protoc".to_owned()))
    })
}
