//! Turns Protobuf text or a descriptor, and its imports, into a linked file.
//!
//! A *descriptor* is the parsed form of a `.proto` file. *Linking* resolves the type names in it
//! against the file and its imports.

use super::layout::Layout;
use super::{built_in, checks};
use crate::error::{Error, cause, quoted};
use crate::limits::{NAME_BYTES_MAX, REFERENCE_DEPTH_MAX};
use crate::source::Dependency;
use crate::text::{lookalike_hint, offset_of, position};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    SourceCodeInfo, UninterpretedOption,
};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};
use protox::file::File;
use purlin_base::encoding::text_without_bom;
use std::collections::BTreeSet;

/// The deepest nesting of a Protobuf option's value, counting the parts of the option's name.
const OPTION_DEPTH_MAX: usize = 32;

/// The name that Confluent gives the file of a schema.
const ROOT_FILE_NAME: &str = "default";

/// The number of the field `dependency` in a file's descriptor.
const IMPORT_TAG: i32 = 3;

/// How strictly a file is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    /// Only what protoc accepts passes.
    Strict,
    /// Whatever can be linked passes.
    Lenient,
    /// Unknown options pass too, as in other registries. Options that do not affect payloads are
    /// dropped from the linked file.
    AnyOptions,
}

/// A schema's file in its linked and its unlinked form.
pub(super) struct CompiledFile {
    pub(super) file: FileDescriptor,
    /// The unlinked descriptor, which keeps relative names and the order of options.
    pub(super) written: FileDescriptorProto,
    /// Where map entry messages stand among the nested messages.
    pub(super) layout: Layout,
}

/// Parses and links a schema. `text` is Protobuf source or a descriptor in base64, and
/// `dependencies` are the schemas that it may import.
pub(super) fn compile(
    text: &str,
    dependencies: &[Dependency],
    checks: Checks,
) -> Result<CompiledFile, Error> {
    let unlinked = UnlinkedFile::parse(ROOT_FILE_NAME, text)?;
    let mut linker =
        Linker { pool: DescriptorPool::new(), dependencies, checks, import_chain: Vec::new() };
    linker.link(&unlinked)?;
    let file =
        linker.pool.get_file_by_name(ROOT_FILE_NAME).expect("invariant: the file was just linked");
    if checks == Checks::Strict {
        checks::check(&file).map_err(|(path, cause)| unlinked.error_at(&path, cause))?;
    }
    let layout = Layout::of(&file, &unlinked.descriptor, unlinked.encoded.is_some());
    Ok(CompiledFile { file, written: unlinked.descriptor, layout })
}

/// Removes the uninterpreted options that do not affect payloads from a descriptor, at any depth.
fn keep_only_payload_options(descriptor: &mut DynamicMessage) {
    let affects_payloads = |option: &Value| {
        let option = option
            .as_message()
            .and_then(|message| message.transcode_to::<UninterpretedOption>().ok())
            .unwrap_or_default();
        let names = ["packed", "map_entry", "allow_alias", "default", "json_name"];
        matches!(&option.name[..], [name] if !name.is_extension && names.contains(&name.name_part.as_str()))
    };
    for (field, value) in descriptor.fields_mut() {
        match value {
            Value::List(options) if field.name() == "uninterpreted_option" => {
                options.retain(affects_payloads)
            }
            Value::List(items) => items
                .iter_mut()
                .filter_map(Value::as_message_mut)
                .for_each(keep_only_payload_options),
            Value::Message(inner) => keep_only_payload_options(inner),
            _ => {}
        }
    }
}

/// The import paths of a text; none if it does not parse.
pub(super) fn imports(text: &str) -> Vec<String> {
    UnlinkedFile::parse(ROOT_FILE_NAME, text)
        .map(|unlinked| unlinked.descriptor.dependency)
        .unwrap_or_default()
}

/// A file that is not linked yet.
#[derive(Default)]
struct UnlinkedFile {
    descriptor: FileDescriptorProto,
    /// The encoded descriptor, if the file arrived as one. It has the custom options that
    /// `descriptor` cannot hold.
    encoded: Option<Vec<u8>>,
    /// The source positions. They are kept out of `descriptor`, because linking takes quadratic
    /// time with them.
    locations: SourceCodeInfo,
}

impl UnlinkedFile {
    fn parse(name: &str, text: &str) -> Result<UnlinkedFile, Error> {
        let text = text_without_bom(text);
        // Source text that defines anything has a semicolon or a brace, and base64 has neither.
        let packed = || text.split_ascii_whitespace().collect::<String>();
        let binary = (!text.contains([';', '{'])).then(|| STANDARD.decode(packed()).ok()).flatten();
        let unlinked = match binary.and_then(|bytes| UnlinkedFile::decode(name, &bytes)) {
            Some(unlinked) => unlinked,
            None => {
                let file =
                    File::from_source(name, text).map_err(|e| syntax_error(name, text, &e))?;
                let mut descriptor = FileDescriptorProto::from(file);
                let locations = descriptor.source_code_info.take().unwrap_or_default();
                UnlinkedFile { descriptor, encoded: None, locations }
            }
        };
        check_file(&unlinked.descriptor).map_err(Error::Invalid)?;
        Ok(unlinked)
    }

    fn decode(name: &str, bytes: &[u8]) -> Option<UnlinkedFile> {
        let schema = FileDescriptorProto::default().descriptor();
        let mut message =
            DynamicMessage::decode(schema, bytes).ok().filter(|_| !bytes.is_empty())?;
        message.set_field_by_name("name", Value::String(name.to_owned()));
        message.clear_field_by_name("source_code_info");
        let encoded = message.encode_to_vec();
        let descriptor = FileDescriptorProto::decode(encoded.as_slice()).ok()?;
        Some(UnlinkedFile { descriptor, encoded: Some(encoded), ..UnlinkedFile::default() })
    }

    /// Creates an error with the line and column of the element at `path`, or else of the closest
    /// element that encloses it. A path consists of the descriptor's field numbers and indexes.
    fn error_at(&self, path: &[i32], cause: &str) -> Error {
        let enclosing = self.locations.location.iter().filter(|at| path.starts_with(&at.path));
        let closest = enclosing.filter(|at| !at.path.is_empty()).max_by_key(|at| at.path.len());
        Error::Invalid(match closest.map(|at| at.span.as_slice()) {
            Some([line, column, ..]) => {
                format!("line {}, column {}: {cause}", line + 1, column + 1)
            }
            _ => cause.to_owned(),
        })
    }
}

fn syntax_error(name: &str, text: &str, error: &protox::Error) -> Error {
    if text.lines().any(|line| line.replace(' ', "").starts_with("edition=")) {
        return Error::Invalid(EDITIONS_UNSUPPORTED.to_owned());
    }
    // Only the `Debug` form has the position: "NAME:LINE:COLUMN: CAUSE".
    let debug = format!("{error:?}");
    let mut numbers = debug.strip_prefix(name).unwrap_or(&debug).trim_start_matches(':').split(':');
    let mut number = || numbers.next()?.parse::<usize>().ok();
    let offset = number().zip(number()).map_or(text.len(), |(line, at)| offset_of(text, line, at));
    let cause = match (cause(error), text.as_bytes().get(offset)) {
        // The parser reports an invalid import path with its message for an invalid group name.
        (cause, Some(b'"' | b'\'')) if cause == "invalid group name" => {
            "an import path must be relative, without \".\", \"..\" or a backslash".to_owned()
        }
        (cause, _) => cause,
    };
    Error::Invalid(format!("{}: {cause}{}", position(text, offset), lookalike_hint(text, offset)))
}

/// Adds files to a descriptor pool, each after its imports.
struct Linker<'a> {
    pool: DescriptorPool,
    dependencies: &'a [Dependency],
    checks: Checks,
    /// The files that are waiting for their imports.
    import_chain: Vec<String>,
}

impl Linker<'_> {
    fn link(&mut self, unlinked: &UnlinkedFile) -> Result<(), Error> {
        self.import_chain.push(unlinked.descriptor.name().to_owned());
        let mut seen = BTreeSet::new();
        for (name, index) in unlinked.descriptor.dependency.iter().zip(0..) {
            let refuse = |why| {
                Err(unlinked
                    .error_at(&[IMPORT_TAG, index], &format!("the import {} {why}", quoted(name))))
            };
            if !seen.insert(name) {
                return refuse("is listed twice");
            } else if self.import_chain.contains(name) {
                return refuse("is cyclic");
            } else if self.import_chain.len() > REFERENCE_DEPTH_MAX + 2 {
                return refuse("is nested too deeply");
            } else if self.pool.get_file_by_name(name).is_some() {
                continue;
            }
            let import = match self.dependencies.iter().find(|candidate| candidate.name == *name) {
                Some(dependency) => UnlinkedFile::parse(name, &dependency.text),
                None => match built_in::file(name) {
                    Some(descriptor) => Ok(UnlinkedFile { descriptor, ..UnlinkedFile::default() }),
                    None => return refuse("is not built in; add a reference with this name"),
                },
            };
            import
                .and_then(|unlinked| self.link(&unlinked))
                .map_err(|error| error.in_reference(name))?;
        }
        self.import_chain.pop();
        match &unlinked.encoded {
            Some(encoded) => self.pool.decode_file_descriptor_proto(encoded.as_slice()),
            None if self.checks == Checks::AnyOptions => {
                let mut descriptor = unlinked.descriptor.transcode_to_dynamic();
                keep_only_payload_options(&mut descriptor);
                self.pool.decode_file_descriptor_proto(descriptor.encode_to_vec().as_slice())
            }
            None => self.pool.add_file_descriptor_proto(unlinked.descriptor.clone()),
        }
        .map_err(|error| {
            let cause = cause(&error).replace("JSON name ''", "the same JSON name");
            unlinked.error_at(error.path().unwrap_or_default(), &cause)
        })
    }
}

/// The error message for a file that uses Protobuf editions.
const EDITIONS_UNSUPPORTED: &str =
    "Protobuf editions are not supported; use the syntax proto2 or proto3";

/// The uninterpreted options of a descriptor.
macro_rules! options {
    ($element:expr) => {
        $element.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}
pub(super) use options;

/// Refuses a file that would make the linker recurse or allocate without bound. It also refuses
/// names that are not identifiers, which only a descriptor can contain.
fn check_file(file: &FileDescriptorProto) -> Result<(), String> {
    if file.syntax() == "editions" {
        return Err(EDITIONS_UNSUPPORTED.to_owned());
    }
    let mut prefix_bytes = 0;
    for part in file.package().split('.').filter(|_| !file.package().is_empty()) {
        prefix_bytes = check_element(prefix_bytes, part, &[])?;
    }
    check_options(options!(file))?;
    for service in &file.service {
        let prefix_bytes = check_element(prefix_bytes, service.name(), options!(service))?;
        for method in &service.method {
            check_element(prefix_bytes, method.name(), options!(method))?;
        }
    }
    check_scope(prefix_bytes, &file.message_type, &file.enum_type, &file.extension)
}

/// Checks the elements of one package or message, at any depth. `prefix_bytes` is as in
/// `check_element`.
fn check_scope(
    prefix_bytes: usize,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    fields: &[FieldDescriptorProto],
) -> Result<(), String> {
    for field in fields {
        check_element(prefix_bytes, field.name(), options!(field))?;
    }
    for enumeration in enums {
        check_element(prefix_bytes, enumeration.name(), options!(enumeration))?;
        for value in &enumeration.value {
            check_element(prefix_bytes, value.name(), options!(value))?;
        }
    }
    for message in messages {
        let prefix_bytes = check_element(prefix_bytes, message.name(), options!(message))?;
        for oneof in &message.oneof_decl {
            check_element(prefix_bytes, oneof.name(), options!(oneof))?;
        }
        message.extension_range.iter().try_for_each(|range| check_options(options!(range)))?;
        check_scope(prefix_bytes, &[], &[], &message.extension)?;
        check_scope(prefix_bytes, &message.nested_type, &message.enum_type, &message.field)?;
    }
    Ok(())
}

/// Checks an element's name and options. `prefix_bytes` is the length of the enclosing full name
/// with its dot, and the result is that length for the element.
fn check_element(
    prefix_bytes: usize,
    name: &str,
    options: &[UninterpretedOption],
) -> Result<usize, String> {
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(format!("{} is not a valid name", quoted(name)));
    }
    if prefix_bytes + name.len() > NAME_BYTES_MAX {
        return Err(format!("the full name of {} exceeds {NAME_BYTES_MAX} bytes", quoted(name)));
    }
    check_options(options)?;
    Ok(prefix_bytes + name.len() + 1)
}

/// Refuses an option that is nested deeper than `OPTION_DEPTH_MAX`.
fn check_options(options: &[UninterpretedOption]) -> Result<(), String> {
    for option in options {
        let mut depth = option.name.len();
        let mut deepest = option.name.len();
        let mut bytes = option.aggregate_value().bytes();
        let mut quote = None;
        while let Some(byte) = bytes.next() {
            match (quote, byte) {
                (Some(_), b'\\') => _ = bytes.next(),
                (Some(open), _) if open == byte => quote = None,
                (None, b'"' | b'\'') => quote = Some(byte),
                (None, b'#') => _ = bytes.find(|&byte| byte == b'\n'),
                (None, b'{' | b'<') => depth += 1,
                (None, b'}' | b'>') => depth = depth.saturating_sub(1),
                _ => {}
            }
            deepest = deepest.max(depth);
        }
        if deepest > OPTION_DEPTH_MAX {
            return Err(format!("an option is nested more than {OPTION_DEPTH_MAX} deep"));
        }
    }
    Ok(())
}
