//! Typed keys, with which code reads a setting's value: `KEY.get(&source)`. A row is the definition
//! of one setting. A layer is one place where it can be set, such as a topic's configs, the
//! cluster's metadata or a node's own settings.
//!
//! Invariant: a key's type fits its row, which is checked at compile time.

use crate::{ConfigKind, Setting, UpdateMode, entries};
use purlin_base::types::direct_writes::DirectWrites;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::sync::Arc;

/// Says where a key can be set. The key can be read only from a `Source` of the same scope.
pub trait Scope {
    /// Whether a setting of this scope can change while the node runs, and whether for one broker
    /// or for all.
    const DYNAMIC: UpdateMode = UpdateMode::ClusterWide;
}

/// The scope of a key that only a node's own settings can set.
#[derive(Debug, Clone, Copy)]
pub enum ReadOnly {}
/// The scope of a key that the metadata can also set, for one broker.
pub enum PerBroker {}
/// The scope of a key that the metadata can also set, for one broker or for all.
pub enum ClusterWide {}
/// The scope of a topic config.
pub enum Topic {}
/// The scope of a group config.
pub enum Group {}

impl Scope for ReadOnly {
    const DYNAMIC: UpdateMode = UpdateMode::ReadOnly;
}
impl Scope for PerBroker {
    const DYNAMIC: UpdateMode = UpdateMode::PerBroker;
}
impl Scope for ClusterWide {}
impl Scope for Topic {}
impl Scope for Group {}

/// Looks a value up in every layer in which a key of scope `S` can be set.
pub trait Source<S> {
    /// The value with the highest precedence, unless it is set nowhere.
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>>;

    /// The default that applies if no layer sets the value.
    fn fallback(&self, row: &Setting) -> Option<Cow<'static, str>> {
        row.fixed_default()
    }
}

impl<S, T: Source<S>> Source<S> for Arc<T> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        T::lookup(self, row)
    }

    fn fallback(&self, row: &Setting) -> Option<Cow<'static, str>> {
        T::fallback(self, row)
    }
}

/// A source that has only the configs of one resource, and no other layers.
pub struct SingleLayer<'a>(pub Option<&'a BTreeMap<String, String>>);

impl<S> Source<S> for SingleLayer<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        self.0?.get(row.name()).map(Cow::from)
    }
}

/// Reads one setting of scope `S` as a value of type `T`. `T` is an `Option` if the setting has no
/// default. A key displays as the setting's name.
#[derive(Debug, Clone, Copy)]
pub struct Key<T, S> {
    pub name: &'static str,
    pub row: &'static Setting,
    types: PhantomData<fn() -> (T, S)>,
}

impl<T: Value, S> Key<T, S> {
    pub(crate) const fn new(row: &'static Setting) -> Self {
        let kind = match row.kind {
            ConfigKind::Short | ConfigKind::Int => ConfigKind::Long,
            other => other,
        };
        assert!(kind as u8 == T::KIND as u8, "the key's type does not fit the row's kind");
        assert!(T::IS_OPTION == row.default.is_none(), "Option means no default");
        Self { name: row.name, row, types: PhantomData }
    }

    /// The value in force.
    pub fn get(&self, source: &dyn Source<S>) -> T {
        let default = || source.fallback(self.row).map_or(T::UNSET, |text| T::read(&text));
        self.given(source).or_else(default).expect("invariant: each default has its key's type")
    }

    /// Returns the value that was set explicitly, without falling back to the default. A value that
    /// does not fit the type counts as not set.
    pub fn given(&self, source: &dyn Source<S>) -> Option<T> {
        T::read(source.lookup(self.row)?.trim())
    }

    pub fn default(&self) -> T {
        self.get(&SingleLayer(None))
    }

    /// Whether the value in force is `entry`, or is a list that contains it. Case is ignored.
    pub fn has(&self, source: &dyn Source<S>, entry: &str) -> bool {
        let text = source.lookup(self.row).or_else(|| source.fallback(self.row));
        text.is_some_and(|text| entries(&text).any(|listed| listed.eq_ignore_ascii_case(entry)))
    }
}

impl<T, S> fmt::Display for Key<T, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A type that a key can have.
pub trait Value: Sized {
    /// The kind of row that this type can read. `Long` stands for all whole numbers.
    const KIND: ConfigKind;
    /// Whether the type is an `Option`, as it must be for a row without a default.
    const IS_OPTION: bool = false;
    /// What a key reads as if it is not set and has no default. Only `Option` types have such a
    /// value.
    const UNSET: Option<Self> = None;

    /// Parses a setting's text. Returns `None` if it does not fit the type.
    fn read(text: &str) -> Option<Self>;
}

impl<T: Value> Value for Option<T> {
    const KIND: ConfigKind = T::KIND;
    const IS_OPTION: bool = true;
    const UNSET: Option<Self> = Some(None);

    fn read(text: &str) -> Option<Self> {
        T::read(text).map(Some)
    }
}

macro_rules! values {
    ($($kind:ident: $($value:ty),* = |$text:ident| $read:expr;)*) => {
        $($(impl Value for $value {
            const KIND: ConfigKind = ConfigKind::$kind;

            fn read($text: &str) -> Option<Self> {
                $read
            }
        })*)*
    };
}

values! {
    Long: i16, i32, i64, u16, u64, usize = |text| text.parse().ok();
    Double: f64 = |text| text.parse().ok();
    String: String, PathBuf = |text| Some(text.into());
    String: DirectWrites = |text| DirectWrites::named(text);
    List: Vec<String> = |text| Some(entries(text).map(str::to_owned).collect());
    Boolean: bool = |text| {
        let is_true = text.eq_ignore_ascii_case("true");
        (is_true || text.eq_ignore_ascii_case("false")).then_some(is_true)
    };
}
