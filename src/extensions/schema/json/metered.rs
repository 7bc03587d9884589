//! Wraps a JSON value so that each access by the `jsonschema` validator is charged to a work
//! budget, because that library has no time limit. The work is counted in *steps*.
//!
//! Once the work budget is spent, every container and string reads as empty, so validation ends
//! soon.

use crate::WorkBudget;
use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object, SerdeJson, cmp, unique};
use serde_json::{Map, Number, Value, map};
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::slice;

/// Steps that reading a string costs beyond its length, since a pattern may backtrack on it.
const PATTERN_STEPS: usize = 32;

/// Tells `jsonschema` to read values through `Metered`.
pub(super) struct MeteredJson;

/// A value, a container or an iterator over a container, with the budget that reading it is charged
/// to.
#[derive(Clone, Copy)]
pub(super) struct Metered<'a, T>(pub(super) T, pub(super) &'a WorkBudget<'a>);

impl<'a> Metered<'a, &'a Value> {
    /// Charges one step, and returns the value.
    fn read(&self) -> &'a Value {
        self.1.spend(1);
        self.0
    }
}

impl Json for MeteredJson {
    type Node<'a> = Metered<'a, &'a Value>;
    type PreparedKey = String;
    type StringBuffer = ();

    const KEYS_PER_LOOKUP: usize = SerdeJson::KEYS_PER_LOOKUP;
    const SORTED_MEMBERS: bool = SerdeJson::SORTED_MEMBERS;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>((): &mut (), text: &str, f: impl FnOnce(Self::Node<'_>) -> T) -> T {
        f(Metered(&text.into(), &WorkBudget::unlimited()))
    }
}

impl<'a> Node<'a, MeteredJson> for Metered<'a, &'a Value> {
    type Object = Metered<'a, &'a Map<String, Value>>;
    type Array = Metered<'a, &'a [Value]>;
    type Number = &'a Number;

    fn as_object(&self) -> Option<Self::Object> {
        Some(Metered(self.read().as_object()?, self.1))
    }

    fn as_array(&self) -> Option<Self::Array> {
        Some(Metered(self.read().as_array()?, self.1))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.read().as_str()?;
        Some(if self.1.spend(PATTERN_STEPS + text.len()) { text } else { "" }.into())
    }

    fn as_number(&self) -> Option<&'a Number> {
        self.read().as_number()
    }

    fn as_boolean(&self) -> Option<bool> {
        self.read().as_bool()
    }

    fn is_null(&self) -> bool {
        self.read().is_null()
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.read())
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.1.spend(1) && cmp::equal(self.0, expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        Cow::Borrowed(self.read())
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::identity(&self.read())
    }
}

impl<'a> Object<'a, MeteredJson> for Metered<'a, &'a Map<String, Value>> {
    type Node = Metered<'a, &'a Value>;
    type MemberName = &'a str;
    type MembersIter = Metered<'a, map::Iter<'a>>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        self.1.spend(1).then_some(Metered(self.0.get(key)?, self.1))
    }

    fn members(&self) -> Self::MembersIter {
        Metered(self.0.iter(), self.1)
    }

    fn try_for_each_name_node<B>(
        &self,
        (): &mut (),
        mut f: impl FnMut(<MeteredJson as Json>::Node<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.members().try_for_each(|(name, _)| f(Metered(&name.into(), self.1)))
    }
}

impl<'a> Array<'a, MeteredJson> for Metered<'a, &'a [Value]> {
    type Node = Metered<'a, &'a Value>;
    type ElementsIter = Metered<'a, slice::Iter<'a, Value>>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        Metered(self.0.iter(), self.1)
    }

    fn is_unique(&self) -> bool {
        // Each item is charged many steps, because it may be of any size.
        self.1.spend(self.0.len() * 1024) && unique::is_unique(self.0)
    }
}

impl<'a> Iterator for Metered<'a, map::Iter<'a>> {
    type Item = (&'a str, Metered<'a, &'a Value>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.0.next()?;
        self.1.spend(PATTERN_STEPS + name.len()).then_some((name, Metered(value, self.1)))
    }
}

impl<'a> Iterator for Metered<'a, slice::Iter<'a, Value>> {
    type Item = Metered<'a, &'a Value>;

    fn next(&mut self) -> Option<Self::Item> {
        self.1.spend(1).then_some(Metered(self.0.next()?, self.1))
    }
}
