//! Prints a Protobuf file in the layout that Confluent stores.
//!
//! Kafka records name a message by its index, so printing must keep every message's index. The
//! indexes also count *hidden* messages, which maps and groups declare implicitly. A *written*
//! descriptor is the unlinked one, with names as the source spells them. A *linked* one has them
//! resolved.

mod options;

use super::compile::options as written_options;
use super::layout::Layout;
use options::{bracketed, literal, options, text};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, ServiceDescriptor, Syntax, Value,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// Prints the text to store for `file`, whose unlinked descriptor is `written`. With `normalize`,
/// imports, options, fields and enum values are sorted, and types have their full names.
pub(super) fn print(
    file: &FileDescriptor,
    written: &FileDescriptorProto,
    layout: &Layout,
    normalize: bool,
) -> String {
    let printer = Printer { layout, normalize, proto3: file.syntax() == Syntax::Proto3 };
    let mut out = String::new();
    if printer.proto3 || !normalize {
        out += &format!("syntax = \"proto{}\";\n", if printer.proto3 { 3 } else { 2 });
    }
    if !file.package_name().is_empty() {
        out += &format!("package {};\n", file.package_name());
    }
    let import = |(name, index): (&String, i32)| {
        let public = written.public_dependency.contains(&index);
        (
            public,
            format!(
                "import {}{};\n",
                if public { "public " } else { "" },
                literal(name.as_bytes())
            ),
        )
    };
    let mut imports: Vec<_> = written.dependency.iter().zip(0..).map(import).collect();
    imports.sort_by(|a, b| if normalize { a.cmp(b) } else { a.0.cmp(&b.0) });
    let extensions = printer.extensions(file.extensions(), &written.extension);
    let mut scope = Scope::new(file.messages().zip(&written.message_type), &extensions);
    let extends = printer.extend_blocks(&extensions, &mut scope);
    let enums = file.enums().zip(&written.enum_type).map(|(e, w)| printer.enum_block(&e, w));
    let services = file.services().zip(&written.service).map(|(s, w)| printer.service(&s, w));
    out += &sections([
        imports.into_iter().map(|import| import.1).collect(),
        printer.option_statements(&file.options(), written_options!(written)),
        extends.early + &printer.remaining_messages(scope) + &enums.collect::<String>(),
        extends.late,
        services.collect(),
    ]);
    // An empty text would not parse again.
    if out.is_empty() { "syntax = \"proto2\";\n".to_owned() } else { out }
}

/// The sections that are not empty, each after a line break.
fn sections(sections: impl IntoIterator<Item = String>) -> String {
    sections
        .into_iter()
        .filter(|text| !text.is_empty())
        .flat_map(|text| ["\n".into(), text])
        .collect()
}

fn indent(text: &str) -> String {
    text.lines().flat_map(|line| [if line.is_empty() { "" } else { "  " }, line, "\n"]).collect()
}

/// Prints `head`, and then the indented `parts` in braces.
fn block(head: &str, parts: impl IntoIterator<Item = String>) -> String {
    format!("{head} {{{}}}\n", indent(&sections(parts)))
}

struct Printer<'a> {
    /// Tells which map entries are printed as `message` declarations instead of `map<>` fields.
    /// Confluent's Java client counts only such declarations, so it would otherwise give the nested
    /// messages after an entry other indexes.
    layout: &'a Layout,
    normalize: bool,
    proto3: bool,
}

/// A field or an extension.
struct Member<'a> {
    linked: FieldDescriptorProto,
    written: &'a FieldDescriptorProto,
    kind: Kind,
    options: DynamicMessage,
    default: Option<Value>,
    is_map: bool,
}

impl Member<'_> {
    /// The message that a map or a group declares.
    fn hidden_message(&self) -> Option<&MessageDescriptor> {
        self.kind.as_message().filter(|_| self.is_map || self.linked.r#type() == Type::Group)
    }
}

/// The messages of a file or a message that are still to be printed.
struct Scope<'a> {
    /// The messages in the order of their indexes. `None` stands for one that a map or a group
    /// declares.
    slots: VecDeque<Option<(MessageDescriptor, &'a DescriptorProto)>>,
    /// The written descriptors of the hidden messages, by full name.
    hidden: BTreeMap<String, &'a DescriptorProto>,
}

impl<'a> Scope<'a> {
    fn new<'m>(
        messages: impl Iterator<Item = (MessageDescriptor, &'a DescriptorProto)>,
        members: impl IntoIterator<Item = &'m Member<'m>>,
    ) -> Scope<'a> {
        let hidden = members.into_iter().filter_map(Member::hidden_message);
        let names: BTreeSet<&str> = hidden.map(MessageDescriptor::full_name).collect();
        let mut scope = Scope { slots: VecDeque::new(), hidden: BTreeMap::new() };
        for (message, written) in messages {
            if names.contains(message.full_name()) {
                scope.hidden.insert(message.full_name().to_owned(), written);
                scope.slots.push_back(None);
            } else {
                scope.slots.push_back(Some((message, written)));
            }
        }
        scope
    }
}

/// The printed `extend` blocks of a scope. If any of them declares a group, all are in `early`,
/// which is printed before the scope's remaining messages. Otherwise all are in `late`, which is
/// printed after them.
#[derive(Default)]
struct Extends {
    early: String,
    late: String,
}

impl Printer<'_> {
    /// Prints the options as `option` statements.
    fn option_statements(
        &self,
        resolved: &DynamicMessage,
        written: &[UninterpretedOption],
    ) -> String {
        let all = options(resolved, written, self.normalize);
        all.iter().flat_map(|option| ["option ", option, ";\n"]).collect()
    }

    fn type_name<'a>(&self, linked: &'a str, written: &'a str) -> &'a str {
        if self.normalize { linked } else { written }
    }

    fn message(
        &self,
        head: &str,
        message: &MessageDescriptor,
        written: &DescriptorProto,
    ) -> String {
        let member = |written| {
            let field = message.get_field(FieldDescriptorProto::number(written).unsigned_abs())?;
            let is_printed_as_message = field
                .kind()
                .as_message()
                .is_some_and(|entry| self.layout.prints_as_message(entry, self.normalize));
            Some(field_member(&field, written, field.is_map() && !is_printed_as_message))
        };
        let mut fields: Vec<Member<'_>> = written.field.iter().filter_map(member).collect();
        if self.normalize {
            fields.sort_by_key(|field| field.linked.number());
        }
        let extensions = self.extensions(message.child_extensions(), &written.extension);
        let nested = message.child_messages().zip(&written.nested_type);
        let mut scope = Scope::new(nested, fields.iter().chain(&extensions));

        if self.layout.puts_maps_last(message, self.normalize) {
            scope.slots.make_contiguous().sort_by_key(Option::is_none);
        }
        let mut plain = String::new();
        let mut by_oneof: BTreeMap<i32, Vec<&Member<'_>>> = BTreeMap::new();
        for field in &fields {
            match field.linked.oneof_index.filter(|_| !field.linked.proto3_optional()) {
                Some(index) => by_oneof.entry(index).or_default().push(field),
                None => {
                    plain += &self.messages_before(field, &mut scope);
                    plain += &self.field(field, &scope, true);
                }
            }
        }
        let mut groups: Vec<_> = (message.oneofs().zip(&written.oneof_decl).zip(0..))
            .filter_map(|(oneof, index)| Some((oneof, by_oneof.remove(&index)?)))
            .collect();
        if self.normalize {
            groups.sort_by_key(|(_, members)| members.first().map(|first| first.linked.number()));
        }
        let mut oneofs = String::new();
        for ((oneof, written), members) in groups {
            members.iter().for_each(|member| oneofs += &self.messages_before(member, &mut scope));
            let options = self.option_statements(&oneof.options(), written_options!(written));
            let members = members.iter().map(|member| self.field(member, &scope, false)).collect();
            oneofs += &block(&format!("oneof {}", oneof.name()), [options, members]);
        }

        let reserved =
            written.reserved_range.iter().map(|r| (r.start(), r.end().saturating_sub(1)));
        let open = written.extension_range.iter().map(|r| (r.start(), r.end().saturating_sub(1)));
        let extends = self.extend_blocks(&extensions, &mut scope);
        let enums = message.child_enums().zip(&written.enum_type);
        let enums: String = enums.map(|(e, written)| self.enum_block(&e, written)).collect();
        block(
            head,
            [
                self.range_statements("reserved", reserved, FIELD_NUMBER_MAX)
                    + &self.reserved_names(&written.reserved_name),
                self.option_statements(&message.options(), written_options!(written)),
                plain,
                oneofs,
                self.range_statements("extensions", open, FIELD_NUMBER_MAX),
                extends.early + &self.remaining_messages(scope) + &enums,
                extends.late,
            ],
        )
    }

    /// If `member` is a map or a group, prints the messages whose indexes are below that of its
    /// hidden message. They must precede the field in the text, because the order of declarations
    /// decides the indexes.
    fn messages_before(&self, member: &Member<'_>, scope: &mut Scope<'_>) -> String {
        let mut out = String::new();
        if member.hidden_message().is_some() {
            while let Some(Some((message, written))) = scope.slots.pop_front() {
                out += &self.message(&format!("message {}", message.name()), &message, written);
            }
        }
        out
    }

    /// Prints the messages of `scope` that have not been printed yet.
    fn remaining_messages(&self, scope: Scope<'_>) -> String {
        let messages = scope.slots.into_iter().flatten();
        messages
            .map(|(m, written)| self.message(&format!("message {}", m.name()), &m, written))
            .collect()
    }

    /// Prints a field. `labelled` is false within a oneof, whose fields have no label.
    fn field(&self, member: &Member<'_>, scope: &Scope<'_>, labelled: bool) -> String {
        let Member { linked, written, .. } = member;
        let label = match linked.label() {
            _ if !labelled || member.is_map => "",
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.proto3 && !linked.proto3_optional() => "",
            Label::Optional => "optional ",
        };
        let mut options = options(&member.options, written_options!(written), self.normalize);
        if let Some(default) = &member.default {
            options.push(format!("default = {}", text(default, &member.kind)));
        }
        if written.json_name.as_ref().is_some_and(|name| *name != json_name(linked.name())) {
            options.push(format!("json_name = {}", literal(written.json_name().as_bytes())));
        }
        let tail = format!("= {}{}", linked.number(), bracketed_options(&options));
        let hidden =
            member.hidden_message().and_then(|m| Some((m, *scope.hidden.get(m.full_name())?)));
        let kind = match hidden {
            Some((entry, written)) if member.is_map => {
                let part = |number: i32| {
                    let written = written.field.iter().find(|field| field.number() == number)?;
                    let field = entry.get_field(number.unsigned_abs())?;
                    Some(self.field_type(field.field_descriptor_proto(), written))
                };
                format!("map<{}, {}>", part(1).unwrap_or_default(), part(2).unwrap_or_default())
            }
            Some((group, written)) => {
                return self.message(
                    &format!("{label}group {} {tail}", group.name()),
                    group,
                    written,
                );
            }
            None => self.field_type(linked, written),
        };
        format!("{label}{kind} {} {tail};\n", linked.name())
    }

    fn field_type(&self, linked: &FieldDescriptorProto, written: &FieldDescriptorProto) -> String {
        match self.type_name(linked.type_name(), written.type_name()) {
            "" => linked.r#type().as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase(),
            name => name.to_owned(),
        }
    }

    fn extensions<'a>(
        &self,
        linked: impl Iterator<Item = ExtensionDescriptor>,
        written: &'a [FieldDescriptorProto],
    ) -> Vec<Member<'a>> {
        let member =
            |(extension, written): (ExtensionDescriptor, &'a FieldDescriptorProto)| Member {
                linked: extension.field_descriptor_proto().clone(),
                written,
                kind: extension.kind(),
                options: extension.options(),
                default: written.default_value.is_some().then(|| extension.default_value()),
                is_map: false,
            };
        let mut members: Vec<_> = linked.zip(written).map(member).collect();
        if self.normalize {
            members.sort_by_cached_key(|m| (m.linked.extendee().to_owned(), m.linked.number()));
        }
        members
    }

    /// Prints the `extend` blocks for the extensions in `members`.
    fn extend_blocks(&self, members: &[Member<'_>], scope: &mut Scope<'_>) -> Extends {
        let mut extends = Extends::default();
        let early = members.iter().any(|member| member.hidden_message().is_some());
        let out = if early { &mut extends.early } else { &mut extends.late };
        for group in members.chunk_by(|a, b| a.linked.extendee == b.linked.extendee) {
            group.iter().for_each(|member| *out += &self.messages_before(member, scope));
            let name = self.type_name(group[0].linked.extendee(), group[0].written.extendee());
            let fields = group.iter().map(|member| self.field(member, scope, true)).collect();
            *out += &block(&format!("extend {name}"), [fields]);
        }
        extends
    }

    fn enum_block(&self, linked: &EnumDescriptor, written: &EnumDescriptorProto) -> String {
        let mut values: Vec<_> = written.value.iter().collect();
        if let (true, Some((_, rest))) = (self.normalize, values.split_first_mut()) {
            // The first value is the default, so it stays first.
            rest.sort_by_key(|value| value.number());
        }
        let mut body = self.option_statements(&linked.options(), written_options!(written));
        for value in values {
            let resolved = linked.get_value_by_name(value.name()).map(|value| value.options());
            let options = resolved.map(|r| options(&r, written_options!(value), self.normalize));
            let options = bracketed_options(&options.unwrap_or_default());
            body += &format!("{} = {}{options};\n", value.name(), value.number());
        }
        let ranges = written.reserved_range.iter().map(|range| (range.start(), range.end()));
        let reserved = self.range_statements("reserved", ranges, i32::MAX)
            + &self.reserved_names(&written.reserved_name);
        block(&format!("enum {}", linked.name()), [reserved, body])
    }

    fn service(&self, linked: &ServiceDescriptor, written: &ServiceDescriptorProto) -> String {
        let mut methods = String::new();
        for (method, written) in linked.methods().zip(&written.method) {
            let proto = method.method_descriptor_proto();
            let stream = |streaming| if streaming { "stream " } else { "" };
            let head = format!(
                "rpc {}({}{}) returns ({}{})",
                method.name(),
                stream(method.is_client_streaming()),
                self.type_name(proto.input_type(), written.input_type()),
                stream(method.is_server_streaming()),
                self.type_name(proto.output_type(), written.output_type()),
            );
            let options = self.option_statements(&method.options(), written_options!(written));
            methods += &if options.is_empty() { head + ";\n" } else { block(&head, [options]) };
        }
        let options = self.option_statements(&linked.options(), written_options!(written));
        block(&format!("service {}", linked.name()), [options, methods])
    }

    /// One statement for each inclusive range.
    fn range_statements(
        &self,
        keyword: &str,
        ranges: impl Iterator<Item = (i32, i32)>,
        max: i32,
    ) -> String {
        let mut ranges: Vec<_> = ranges.collect();
        if self.normalize {
            ranges.sort_unstable();
        }
        let statement = |(first, last)| match last {
            _ if last == first => format!("{keyword} {first};\n"),
            _ if last >= max => format!("{keyword} {first} to max;\n"),
            _ => format!("{keyword} {first} to {last};\n"),
        };
        ranges.into_iter().map(statement).collect()
    }

    /// Prints a `reserved` statement for each name.
    fn reserved_names(&self, reserved: &[String]) -> String {
        let statement = |name: &String| format!("reserved {};\n", literal(name.as_bytes()));
        let mut statements: Vec<String> = reserved.iter().map(statement).collect();
        if self.normalize {
            statements.sort();
        }
        statements.concat()
    }
}

fn field_member<'a>(
    field: &FieldDescriptor,
    written: &'a FieldDescriptorProto,
    is_map: bool,
) -> Member<'a> {
    Member {
        linked: field.field_descriptor_proto().clone(),
        written,
        kind: field.kind(),
        options: field.options(),
        default: written.default_value.is_some().then(|| field.default_value()),
        is_map,
    }
}

/// Prints the options of a field or an enum value, in the brackets that follow its number.
fn bracketed_options(options: &[String]) -> String {
    match options {
        [] => String::new(),
        [only] => format!(" [{only}]"),
        _ => format!(" {}", bracketed('[', options, ']')),
    }
}

/// The JSON name that a field has without the option.
fn json_name(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    camel
}
