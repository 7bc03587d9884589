//! Comparisons and arithmetic on declared numbers, plain numbers and text.

use super::fields::FieldNames;
use super::number;
use bigdecimal::RoundingMode;
use jaq_core::ValT as _;
use jaq_core::ops::Math;
use jaq_json::{Error, Num, Rc, Val, ValR};
use std::cell::{OnceCell, RefCell};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

const ORDERED: &str = "and is ordered as text; to order numbers, use tonumber";
const JOINED: &str = "and is joined as text; to add numbers, use tonumber";
const APPENDED: &str = "so a numeric field is joined to it as text";
const ADDED: &str = "and is added to a numeric field";
const JOINING: &str = "to join them, use string interpolation";
const UNEQUAL: &str = "and text never equals a number; use tonumber, or compare with a string";

/// How the text of a record is read.
#[derive(Clone, Copy, Default)]
pub struct Reading {
    pub has_declared: bool,
    /// Whether the record is a row of a CSV file source. Its numeric cells then also count as
    /// numbers when they are combined with one another, and in `==`.
    pub has_cells: bool,
    pub wants_warning: bool,
}

/// The record that programs run on, with the state that they collect while they run.
pub struct Subject {
    record: Val,
    reading: Reading,
    /// The fractions that exact arithmetic has given. They look like JSON's own, which are doubles.
    exact: RefCell<BTreeSet<Rc<String>>>,
    warning: OnceCell<String>,
}

impl Subject {
    pub fn new(record: Val, reading: Reading) -> Self {
        Self { record, reading, exact: RefCell::default(), warning: OnceCell::new() }
    }

    pub fn record(&self) -> Val {
        self.record.clone()
    }

    /// The first use of text that was probably meant as a number.
    pub fn warning(&self) -> Option<&str> {
        self.warning.get().map(String::as_str)
    }
}

/// The operators of one program on one record.
#[derive(Clone, Copy)]
pub(in crate::jq) struct Rules<'a> {
    subject: &'a Subject,
    names: &'a FieldNames,
}

enum Operand<'a> {
    Plain(&'a Num),
    Declared(Num),
    Text(&'a [u8]),
    Other,
}

impl<'a> Rules<'a> {
    pub(in crate::jq) fn new(subject: &'a Subject, names: &'a FieldNames) -> Self {
        Self { subject, names }
    }

    fn operand(self, value: &Val) -> Operand<'_> {
        match value {
            Val::Num(number) => Operand::Plain(number),
            Val::TStr(text) => Operand::Text(text),
            Val::BStr(text) if self.subject.reading.has_declared => {
                number::declared(text).map_or(Operand::Other, Operand::Declared)
            }
            _ => Operand::Other,
        }
    }

    /// A declared number as the text that it shows.
    pub(super) fn shown(self, value: Val) -> Val {
        match value {
            Val::BStr(text) if self.subject.reading.has_declared => Val::TStr(text),
            other => other,
        }
    }

    /// A declared number as a plain one.
    pub(super) fn unquoted(self, value: Val) -> Val {
        if let Operand::Declared(number) = self.operand(&value) { Val::Num(number) } else { value }
    }

    /// Applies [`Self::shown`] at every depth.
    pub(super) fn all_shown(self, value: Val) -> Val {
        self.deeply(value, Self::shown)
    }

    /// Applies [`Self::unquoted`] at every depth.
    pub(super) fn all_unquoted(self, value: Val) -> Val {
        self.deeply(value, Self::unquoted)
    }

    /// As [`Self::all_unquoted`], and also turns numeric CSV cells into numbers.
    pub(super) fn all_numeric(self, value: Val) -> Val {
        self.deeply(value, |rules, value| match &value {
            Val::TStr(text) if rules.is_numeric_cell(text) => {
                rules.number(&value).map_or(value, Val::Num)
            }
            _ => rules.unquoted(value),
        })
    }

    fn deeply(self, value: Val, change: fn(Self, Val) -> Val) -> Val {
        let inner = |child: &Val| self.deeply(child.clone(), change);
        match &value {
            _ if !self.subject.reading.has_declared && !self.subject.reading.has_cells => value,
            Val::Arr(items) => items.iter().map(inner).collect(),
            Val::Obj(members) => Val::obj(
                members
                    .iter()
                    .map(|(name, member)| (self.shown(name.clone()), inner(member)))
                    .collect(),
            ),
            _ => change(self, value),
        }
    }

    /// The number that a value is or spells.
    pub(super) fn number(self, value: &Val) -> Option<Num> {
        match self.operand(value) {
            Operand::Plain(number) => Some(number.clone()),
            Operand::Declared(number) => Some(number),
            Operand::Text(text) => number::spelled(text),
            Operand::Other => None,
        }
    }

    fn require_number(self, value: &Val, action: &str) -> Result<Num, Error> {
        let cause =
            || format!("cannot {action}: {}, which is not a number", self.describe(&[value]));
        self.number(value).ok_or_else(|| Error::str(cause()))
    }

    /// Converts text for arithmetic, and leaves other values to jq.
    pub(super) fn for_arithmetic(self, value: Val) -> ValR {
        if matches!(self.operand(&value), Operand::Plain(_) | Operand::Other) {
            return Ok(value);
        }
        self.require_number(&value, "calculate").map(Val::Num)
    }

    /// Whether arithmetic keeps every digit of a value.
    fn is_exact(self, value: &Val) -> bool {
        match self.operand(value) {
            Operand::Plain(Num::Dec(digits)) => self.subject.exact.borrow().contains(digits),
            Operand::Plain(_) | Operand::Other => false,
            Operand::Declared(_) | Operand::Text(_) => true,
        }
    }

    fn keep_exact(self, number: Num) -> Val {
        if let Num::Dec(digits) = &number {
            self.subject.exact.borrow_mut().insert(Rc::clone(digits));
        }
        Val::Num(number)
    }

    pub(super) fn negate(self, value: Val) -> ValR {
        match (self.is_exact(&value), self.for_arithmetic(value)?) {
            (true, Val::Num(number)) => Ok(self.keep_exact(-number)),
            (_, other) => -other,
        }
    }

    /// Rounds where a double would lose digits, and otherwise leaves that to jq.
    pub(super) fn round(self, value: Val, mode: RoundingMode) -> ValR {
        let is_exact = self.is_exact(&value);
        Ok(match self.for_arithmetic(value)? {
            Val::Num(number @ Num::Dec(_)) if is_exact => {
                Val::Num(number::rounded(&number, mode).unwrap_or(number))
            }
            other => other,
        })
    }

    /// Names the first of these texts that the record holds.
    fn describe(self, texts: &[&Val]) -> String {
        let path_of = |text| self.names.path_of(text, &self.subject.record);
        let located = texts.iter().find_map(|text| Some((path_of(text)?, *text)));
        let (field, text) = located.unwrap_or_else(|| ("a text".to_owned(), texts[0]));
        let text =
            if let Val::TStr(text) = text { String::from_utf8_lossy(text) } else { "".into() };
        // The message reaches logs and terminals.
        format!("{field:.80} is '{text:.40}'").replace(char::is_control, "\u{fffd}")
    }

    fn warn(self, texts: &[&Val], warning: &str) {
        if self.subject.reading.wants_warning {
            self.subject.warning.get_or_init(|| format!("{}, {warning}", self.describe(texts)));
        }
    }

    fn is_numeric_cell(self, text: &[u8]) -> bool {
        self.subject.reading.has_cells && number::is_spelled(text) && !number::is_code(text)
    }

    pub(super) fn order(self, left: &Val, right: &Val) -> Result<Ordering, Error> {
        use Operand::{Other, Plain, Text};
        match (self.operand(left), self.operand(right)) {
            (Plain(one), Plain(other)) if !self.is_exact(left) && !self.is_exact(right) => {
                Ok(one.cmp(other))
            }
            (Other, _) | (_, Other) => {
                order_parts(left, right, &|one, other| self.order(one, other))
            }
            (Text(one), Text(other))
                if !(self.is_numeric_cell(one) && self.is_numeric_cell(other)) =>
            {
                self.order_text(left, right)
            }
            _ => Ok(number::order(
                &self.require_number(left, "compare")?,
                &self.require_number(right, "compare")?,
            )),
        }
    }

    /// As [`Self::order`], where the program asks for a string on one side.
    pub(super) fn order_text(self, left: &Val, right: &Val) -> Result<Ordering, Error> {
        let (Val::TStr(one), Val::TStr(other)) = (left, right) else {
            return self.order(left, right);
        };
        if number::may_order_wrongly(one, other) {
            self.warn(&[left, right], ORDERED);
        }
        Ok(one.cmp(other))
    }

    pub(super) fn equal(self, left: &Val, right: &Val) -> bool {
        use Operand::{Declared, Other, Plain, Text};
        let has_same_number = || {
            let both = self.number(left).zip(self.number(right));
            both.is_some_and(|(one, other)| number::order(&one, &other).is_eq())
        };
        match (self.operand(left), self.operand(right)) {
            (Plain(one), Plain(other)) if !self.is_exact(left) && !self.is_exact(right) => {
                one == other
            }
            (Plain(_) | Declared(_), Plain(_) | Declared(_)) => has_same_number(),
            (Plain(_), Text(text)) | (Text(text), Plain(_)) => {
                let is_same = !number::is_code(text) && has_same_number();
                if is_same && !self.is_numeric_cell(text) {
                    self.warn(&[if matches!(left, Val::Num(_)) { right } else { left }], UNEQUAL);
                }
                is_same && self.is_numeric_cell(text)
            }
            (Other, Other) => {
                let unless_equal = |one: &Val, other: &Val| Ok(self.equal(one, other).cmp(&true));
                order_parts(left, right, &unless_equal).is_ok_and(Ordering::is_eq)
            }
            _ => left == right,
        }
    }

    pub(super) fn calculate(self, left: Val, operator: Math, right: Val) -> ValR {
        use Operand::{Declared, Other, Plain, Text};
        if let (Val::Arr(all), Math::Sub, Val::Arr(unwanted)) = (&left, operator, &right) {
            let stays = |item: &&Val| !unwanted.iter().any(|other| self.equal(item, other));
            return Ok(all.iter().filter(stays).cloned().collect());
        }
        let is_jqs = match (self.operand(&left), operator, self.operand(&right)) {
            (Other, ..) | (.., Other) => return operator.run(left, right),
            (Text(one), Math::Add, Text(other)) => {
                // Pipelines join ids into keys, so two cells without a fraction are joined as text.
                let is_sum = self.is_numeric_cell(one)
                    && self.is_numeric_cell(other)
                    && (one.contains(&b'.') || other.contains(&b'.'));
                if !is_sum && number::is_spelled(one) && number::is_spelled(other) {
                    self.warn(&[&left, &right], JOINED);
                }
                !is_sum
            }
            (Text(_), Math::Div, Text(text)) => !number::is_spelled(text),
            (Declared(_), Math::Add, Text(_)) => self.is_joined(&right)?,
            (Text(_), Math::Add, Declared(_)) => self.is_joined(&left)?,
            (Text(text), Math::Mul, Plain(_)) => self.is_own_text(text, &left),
            (Plain(_), Math::Mul, Text(text)) => self.is_own_text(text, &right),
            _ => false,
        };
        if is_jqs {
            return operator.run(self.shown(left), self.shown(right));
        }
        let is_exact = self.is_exact(&left) || self.is_exact(&right);
        let left = self.for_arithmetic(left)?;
        let right = self.for_arithmetic(right)?;
        if let (Val::Num(one), Val::Num(other), true) = (&left, &right, is_exact)
            && let Some(result) = number::exactly(one, operator, other)
        {
            return Ok(self.keep_exact(result));
        }
        operator.run(left, right)
    }

    /// Whether `+` joins text to a declared number. Only text that the program has made is joined.
    fn is_joined(self, text: &Val) -> Result<bool, Error> {
        let is_number = self.number(text).is_some();
        if !is_number && self.names.is_field(text, &self.subject.record) {
            let field = self.describe(&[text]);
            return Err(Error::str(format!(
                "cannot calculate: {field}, which is not a number; {JOINING}"
            )));
        }
        self.warn(
            &[text],
            &if is_number { format!("{ADDED}; {JOINING}") } else { APPENDED.into() },
        );
        Ok(!is_number)
    }

    /// Turns a declared number into a plain one if it indexes an array. Any other key stays as it
    /// is.
    pub(super) fn key(self, container: &Val, key: Val) -> Val {
        if matches!(container, Val::Arr(_)) { self.unquoted(key) } else { key }
    }

    /// Whether text can only be a string of the program, such as the padding that a function
    /// repeats.
    fn is_own_text(self, text: &[u8], value: &Val) -> bool {
        self.names.has_string(text) && self.names.path_of(value, &self.subject.record).is_none()
    }

    /// As [`Self::calculate`], where the program asks for a string on one side. That means joining,
    /// splitting or repeating, as in `"0" * 3 + .id`.
    pub(super) fn calculate_text(self, left: Val, operator: Math, right: Val) -> ValR {
        let has_plain = matches!((&left, &right), (Val::Num(_), _) | (_, Val::Num(_)));
        let has_numeric_text = matches!(&right, Val::TStr(text) if number::is_spelled(text));
        match operator {
            Math::Add if !has_plain => self.shown(left) + self.shown(right),
            Math::Div if !has_plain && !has_numeric_text => self.shown(left) / self.shown(right),
            Math::Mul => self.unquoted(left) * self.unquoted(right),
            _ => self.calculate(left, operator, right),
        }
    }

    /// The sum of the items. One plain number among them makes all their texts numbers.
    pub(super) fn sum(self, items: Val) -> ValR {
        let items: Vec<Val> = items.values().collect::<Result<_, _>>()?;
        let has = |test: fn(&Val) -> bool| items.iter().any(test);
        let is_mixed =
            has(|value| matches!(value, Val::Num(_))) && has(|value| matches!(value, Val::TStr(_)));
        let mut sum = if is_mixed { Val::from(0isize) } else { Val::Null };
        for item in items {
            sum = self.calculate(sum, Math::Add, item)?;
        }
        Ok(sum)
    }

    /// Sorts `items` by their `keys`, in runs of equal keys. Grouping is like `==`, and converts no
    /// text.
    pub(super) fn runs(
        self,
        items: &Val,
        keys: Val,
        is_ordering: bool,
    ) -> Result<Vec<Vec<Val>>, Error> {
        let (Val::Arr(items), Val::Arr(mut keys)) = (items, self.all_unquoted(keys)) else {
            return Err(Error::typ(items.clone(), "array"));
        };
        if is_ordering {
            self.unify(Rc::make_mut(&mut keys).iter_mut().collect())?;
        }
        let mut pairs: Vec<(&Val, &Val)> = keys.iter().zip(items.iter()).collect();
        pairs.sort_by(|(one, _), (other, _)| total_order(one, other));
        let runs = pairs.chunk_by(|(one, _), (other, _)| total_order(one, other).is_eq());
        Ok(runs.map(|run| run.iter().map(|(_, item)| (*item).clone()).collect()).collect())
    }

    /// Converts all texts among values that a sort compares, or none. Deciding pair by pair would
    /// give no total order.
    fn unify(self, values: Vec<&mut Val>) -> Result<(), Error> {
        let has_number = values.iter().any(|value| matches!(value, Val::Num(_)));
        let mut texts = Vec::new();
        let mut parts = BTreeMap::<Val, Vec<&mut Val>>::new();
        for value in values {
            match value {
                Val::TStr(_) => texts.push(value),
                Val::Arr(items) => {
                    for (index, item) in Rc::make_mut(items).iter_mut().enumerate() {
                        parts.entry(Val::from(index)).or_default().push(item);
                    }
                }
                Val::Obj(members) => {
                    for (name, member) in Rc::make_mut(members).iter_mut() {
                        parts.entry(name.clone()).or_default().push(member);
                    }
                }
                _ => {}
            }
        }
        let is_cell = |text: &Val| matches!(text, Val::TStr(text) if self.is_numeric_cell(text));
        if has_number || texts.iter().all(|text| is_cell(text)) {
            for text in texts {
                *text = Val::Num(self.require_number(text, "compare")?);
            }
        } else {
            let numeric =
                texts.iter().map(|text| &**text).filter(|text| self.number(text).is_some());
            for pair in numeric.collect::<Vec<_>>().windows(2) {
                self.order_text(pair[0], pair[1])?;
            }
        }
        parts.into_values().try_for_each(|values| self.unify(values))
    }
}

type Order<'a> = &'a dyn Fn(&Val, &Val) -> Result<Ordering, Error>;

/// jq's order of two values, with `order` for the parts of two arrays or of two like objects.
fn order_parts(left: &Val, right: &Val, order: Order<'_>) -> Result<Ordering, Error> {
    let first_unequal = |pairs: &mut dyn Iterator<Item = (&Val, &Val)>, otherwise| {
        let mut orders = pairs.map(|(one, other)| order(one, other));
        orders.find(|found| !matches!(found, Ok(Ordering::Equal))).unwrap_or(Ok(otherwise))
    };
    match (left, right) {
        (Val::Arr(one), Val::Arr(other)) => {
            first_unequal(&mut one.iter().zip(other.iter()), one.len().cmp(&other.len()))
        }
        (Val::Obj(one), Val::Obj(other))
            if one.len() == other.len() && one.keys().all(|name| other.contains_key(name)) =>
        {
            let mut names: Vec<&Val> = one.keys().collect();
            names.sort();
            let mut pairs = names.into_iter().map(|name| (&one[name], &other[name]));
            first_unequal(&mut pairs, Ordering::Equal)
        }
        _ => Ok(left.cmp(right)),
    }
}

/// jq's order, with every digit of its numbers.
fn total_order(left: &Val, right: &Val) -> Ordering {
    match (left, right) {
        (Val::Num(one), Val::Num(other)) => number::order(one, other),
        _ => order_parts(left, right, &|one, other| Ok(total_order(one, other)))
            .unwrap_or(Ordering::Equal),
    }
}
