//! Parses the method and path of a request to the schema registry's REST API into an operation.
//!
//! A *context* is a namespace of subjects. The *leader* is the node that leads `__purlin_schemas`
//! and has the registry's state. A `Name` is a subject or a context, and a `Selector` is a version
//! number or "latest".

use crate::state::subject::{self, Name};
use crate::state::{Error, Selector, code};
use percent_encoding::percent_decode_str;
use purlin_schema::Guid;

/// A request, without its body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) op: Op,
    /// The context, if the path begins with `/contexts/NAME`.
    pub(super) context: Option<Name>,
    query: Vec<(String, String)>,
}

/// An operation of the REST API. `is_text_only` asks for the schema's text without JSON around it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Op {
    Probe(Probe),
    List(Listing),
    SchemaById {
        id: i32,
        is_text_only: bool,
    },
    SchemaByGuid(Guid),
    Version {
        subject: Name,
        version: Selector,
        is_text_only: bool,
    },
    /// Registers the schema in the request's body under a subject.
    Register(Name),
    /// Finds the version of a subject that has the schema in the request's body.
    LookUp(Name),
    /// Tests compatibility with one version, or with those that the compatibility level selects.
    Check(Name, Option<Selector>),
    DeleteSubject(Name),
    DeleteVersion(Name, Selector),
    /// Reads, sets or deletes the settings, such as the compatibility level, of a subject or
    /// context.
    Config(Name, Verb),
    /// Reads, sets or deletes the mode, such as read-only, of a subject or context.
    Mode(Name, Verb),
    /// Lists one page of all schemas, versions and settings, for a backup.
    Export,
    /// Adds the entries of an exported page, with their ids.
    Import,
}

/// A request that a node answers without the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// The path `/`.
    Root,
    /// Lists the supported schema types.
    Types,
    ClusterId,
    /// Asks for the server's version.
    Version,
    /// Asks for the URL at which clients reach the registry.
    Url,
}

/// A request whose response is an array.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Listing {
    Contexts,
    Subjects,
    Schemas,
    Versions(Name),
    /// The schemas that refer to this version of a subject.
    ReferencedBy(Name, Selector),
    /// The subjects and versions that have the schema with this id.
    VersionsOfId(i32),
    SubjectsOfId(i32),
    IdsOfGuid(Guid),
}

/// The HTTP method of a request for settings or a mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    Put,
    Delete,
}

/// The kind of a call to the leader, which decides its queue and whether it may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    Read,
    /// A read that is needed to validate a produced batch. It must not queue behind clients'
    /// requests.
    Lookup,
    /// A write, which creates `__purlin_schemas` if needed and may be retried.
    Write,
    /// A deletion. It is retried only if it surely did nothing, because repeating a successful
    /// deletion would return an error, such as "not found".
    Deletion,
}

fn percent_decode(text: &str) -> Result<String, Error> {
    let invalid = |_| Error::new(code::BAD_REQUEST, "The URL is not percent-encoded UTF-8.");
    Ok(percent_decode_str(text).decode_utf8().map_err(invalid)?.into_owned())
}

fn parse_selector(text: &str) -> Result<Selector, Error> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Selector::Number(number)),
        Ok(-1) => Ok(Selector::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
        _ => Err(Error::new(
            code::INVALID_VERSION,
            "A version is a number from 1 to 2147483647, or \"latest\".",
        )),
    }
}

/// Finds the operation of a method and a path, or `None` if no route matches.
fn parse_operation(method: &str, path: &[&str], context: &str) -> Result<Option<Op>, Error> {
    let scope = |text: &str| {
        let scope = subject::qualify(context, text);
        subject::check_scope(&scope).map(|()| scope)
    };
    let name = |text: &str| {
        let name = subject::qualify(context, text);
        subject::check(&name).map(|()| name)
    };
    let no_schema = || Error::new(code::NO_SCHEMA, "Schema not found.");
    let id = |text: &str| text.parse::<i32>().map_err(|_| no_schema());
    let guid = |text: &str| Guid::parse(text).ok_or_else(no_schema);
    let verb = match method {
        "GET" => Some(Verb::Get),
        "PUT" => Some(Verb::Put),
        "DELETE" => Some(Verb::Delete),
        _ => None,
    };
    Ok(Some(match (method, path) {
        ("GET" | "POST", [""]) => Op::Probe(Probe::Root),
        ("GET", ["schemas", "types"]) => Op::Probe(Probe::Types),
        ("GET", ["v1", "metadata", "id"]) => Op::Probe(Probe::ClusterId),
        ("GET", ["v1", "metadata", "version"]) => Op::Probe(Probe::Version),
        ("GET", ["purlin", "v1", "url"]) => Op::Probe(Probe::Url),
        ("GET", ["purlin", "v1", "export"]) => Op::Export,
        ("POST", ["purlin", "v1", "import"]) => Op::Import,
        ("GET", ["contexts"]) => Op::List(Listing::Contexts),
        ("GET", ["subjects"]) => Op::List(Listing::Subjects),
        ("GET", ["schemas"]) => Op::List(Listing::Schemas),
        ("GET", ["schemas", "ids", n, rest @ ..]) => match rest {
            [] | ["schema"] => Op::SchemaById { id: id(n)?, is_text_only: !rest.is_empty() },
            ["versions"] => Op::List(Listing::VersionsOfId(id(n)?)),
            ["subjects"] => Op::List(Listing::SubjectsOfId(id(n)?)),
            _ => return Ok(None),
        },
        ("GET", ["schemas", "guids", g]) => Op::SchemaByGuid(guid(g)?),
        ("GET", ["schemas", "guids", g, "ids"]) => Op::List(Listing::IdsOfGuid(guid(g)?)),
        ("POST", ["subjects", s]) => Op::LookUp(name(s)?),
        ("DELETE", ["subjects", s]) => Op::DeleteSubject(name(s)?),
        ("GET", ["subjects", s, "versions"]) => Op::List(Listing::Versions(name(s)?)),
        ("POST", ["subjects", s, "versions"]) => Op::Register(name(s)?),
        ("GET", ["subjects", s, "versions", v, rest @ ..]) => match rest {
            [] | ["schema"] => Op::Version {
                subject: name(s)?,
                version: parse_selector(v)?,
                is_text_only: !rest.is_empty(),
            },
            ["referencedby"] => Op::List(Listing::ReferencedBy(name(s)?, parse_selector(v)?)),
            _ => return Ok(None),
        },
        ("DELETE", ["subjects", s, "versions", v]) => {
            Op::DeleteVersion(name(s)?, parse_selector(v)?)
        }
        ("POST", ["compatibility", "subjects", s, "versions"]) => Op::Check(name(s)?, None),
        ("POST", ["compatibility", "subjects", s, "versions", v]) => {
            Op::Check(name(s)?, Some(parse_selector(v)?))
        }
        (_, [kind @ ("config" | "mode"), rest @ ..]) if rest.len() <= 1 => {
            let Some(verb) = verb else { return Ok(None) };
            let scope = scope(rest.first().copied().unwrap_or_default())?;
            if *kind == "config" { Op::Config(scope, verb) } else { Op::Mode(scope, verb) }
        }
        _ => return Ok(None),
    }))
}

impl Route {
    pub(super) fn parse(method: &str, target: &str) -> Result<Self, Error> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path.trim_start_matches('/');
        let segments =
            path.strip_suffix('/').unwrap_or(path).split('/').take(16).map(percent_decode);
        let segments = segments.collect::<Result<Vec<_>, _>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (context, segments) = match &segments[..] {
            ["contexts", name, rest @ ..] if !rest.is_empty() => {
                let name = name.trim_matches(':');
                let prefix = format!(":.{}:", name.strip_prefix('.').unwrap_or(name));
                (Some(Name::from(subject::context_of(&prefix))), rest)
            }
            all => (None, all),
        };
        let find =
            |method: &str| parse_operation(method, segments, context.as_deref().unwrap_or(""));
        let Some(op) = find(method)? else {
            // The status is 405 only if another method matches the path. Confluent's serializers
            // ask `/associations` for a topic's subject. That route is not implemented, and only a
            // 404 makes them derive the subject from the topic's name.
            let others = ["GET", "POST", "DELETE"].map(find);
            return Err(match others.iter().all(|other| *other == Ok(None)) {
                true => Error::new(code::NO_ROUTE, "HTTP 404 Not Found"),
                false => Error::new(code::WRONG_METHOD, "HTTP 405 Method Not Allowed"),
            });
        };
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((percent_decode(name)?, percent_decode(&value.replace('+', " "))?))
        };
        let query = query.split('&').take(64).map(pair).collect::<Result<_, Error>>()?;
        Ok(Self { op, context, query })
    }

    /// The value of a query parameter.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether a query parameter is true. Case is ignored, because Python clients send `True`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Reads a numeric query parameter. Returns `None` if it is absent or negative.
    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        let Some(text) = self.text(name).filter(|text| !text.is_empty()) else { return Ok(None) };
        let invalid = |_| Error::new(code::BAD_REQUEST, format!("{name} must be a number."));
        Ok(u64::try_from(text.parse::<i64>().map_err(invalid)?).ok())
    }

    pub(super) fn call_kind(&self) -> CallKind {
        match self.op {
            Op::Import if self.flag("dryRun") => CallKind::Read,
            Op::Register(_) | Op::Config(_, Verb::Put) | Op::Mode(_, Verb::Put) | Op::Import => {
                CallKind::Write
            }
            Op::DeleteSubject(_)
            | Op::DeleteVersion(..)
            | Op::Config(_, Verb::Delete)
            | Op::Mode(_, Verb::Delete) => CallKind::Deletion,
            _ => CallKind::Read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn subjects_are_decoded_and_take_the_context_of_the_path() {
        let op =
            |path| Route::parse("POST", path).map(|route| route.op).map_err(|error| error.code);
        assert_eq!(op("//subjects/a%2Fb+c/"), Ok(Op::LookUp("a/b+c".into())));
        assert_eq!(op("/contexts/.x/subjects/a"), Ok(Op::LookUp(":.x:a".into())));
        assert_eq!(op("/contexts/x/subjects/:.:a"), Ok(Op::LookUp("a".into())));
        assert_eq!(op("/subjects//versions"), Err(code::INVALID_SUBJECT));
        assert_eq!(op("/subjects"), Err(code::WRONG_METHOD));
        assert_eq!(op("/associations"), Err(code::NO_ROUTE));
    }

    proptest! {
        #[test]
        fn any_path_gives_a_valid_subject_or_a_client_error(
            path in "(/contexts/[.:a]{0,3})?/subjects/([.:a*%/?é]|%2F|%00|%ff){0,8}",
        ) {
            match Route::parse("POST", &path).map(|route| route.op) {
                Ok(Op::LookUp(name)) => prop_assert_eq!(subject::qualify("", &name), name),
                Ok(op) => prop_assert!(false, "{:?}", op),
                Err(error) => prop_assert!((400..500).contains(&error.status())),
            }
        }
    }
}
