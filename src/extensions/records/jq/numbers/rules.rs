//! Comparisons and arithmetic for jq programs, on declared numbers, plain numbers and text.
//!
//! A *declared* number is a field that its schema declares numeric, although JSON shows it as a
//! string. It is held as a byte string (`Val::BStr`), while text is a `Val::TStr`. A *plain* number
//! is an ordinary jq number. A *cell* is a field of a CSV row, which is always text.

use super::fields::FieldNames;
use super::number;
use bigdecimal::RoundingMode;
use jaq_core::ValT as _;
use jaq_core::ops::Math;
use jaq_json::{Error, Num, Rc, Val, ValR};
use std::cell::{OnceCell, RefCell};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

const ORDERED_WARNING: &str = "and is ordered as text; to order numbers, use tonumber";
const JOINED_WARNING: &str = "and is joined as text; to add numbers, use tonumber";
const APPENDED_WARNING: &str = "so a numeric field is joined to it as text";
const ADDED_WARNING: &str = "and is added to a numeric field";
const JOIN_ADVICE: &str = "to join them, use string interpolation";
const UNEQUAL_WARNING: &str =
    "and text never equals a number; use tonumber, or compare with a string";

/// How the text of a record is read.
#[derive(Clone, Copy, Default)]
pub struct TextOptions {
    /// Whether the record has declared numbers. Only then do byte strings stand for them.
    pub has_declared: bool,
    /// Whether the record is a row of a CSV file source. Its numeric cells then also count as
    /// numbers when they are combined with one another, and in `==`.
    pub has_cells: bool,
    /// Whether to record a warning about text that was probably meant as a number.
    pub wants_warning: bool,
}

/// The record that programs run on, with the state that they collect while they run.
pub struct Subject {
    record: Val,
    text_options: TextOptions,
    /// The fractions that exact arithmetic has produced. They are remembered because they have the
    /// same type as fractions parsed from JSON, which are computed as doubles.
    exact_fractions: RefCell<BTreeSet<Rc<String>>>,
    warning: OnceCell<String>,
}

impl Subject {
    pub fn new(record: Val, text_options: TextOptions) -> Self {
        Self { record, text_options, exact_fractions: RefCell::default(), warning: OnceCell::new() }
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
pub(in crate::jq) struct NumberRules<'a> {
    subject: &'a Subject,
    /// The names and strings that the program uses. They help to find the field that a text came
    /// from.
    names: &'a FieldNames,
}

/// A value as an operator sees it: a jq number, a field that its schema declares numeric, text, or
/// anything else.
enum Operand<'a> {
    Plain(&'a Num),
    Declared(Num),
    Text(&'a [u8]),
    Other,
}

impl<'a> NumberRules<'a> {
    pub(in crate::jq) fn new(subject: &'a Subject, names: &'a FieldNames) -> Self {
        Self { subject, names }
    }

    fn operand(self, value: &Val) -> Operand<'_> {
        match value {
            Val::Num(number) => Operand::Plain(number),
            Val::TStr(text) => Operand::Text(text),
            Val::BStr(text) if self.subject.text_options.has_declared => {
                number::parse_declared_number(text).map_or(Operand::Other, Operand::Declared)
            }
            _ => Operand::Other,
        }
    }

    /// Converts a declared number (a field that its schema declares numeric) to its text.
    pub(super) fn declared_as_text(self, value: Val) -> Val {
        match value {
            Val::BStr(text) if self.subject.text_options.has_declared => Val::TStr(text),
            other => other,
        }
    }

    /// Converts a declared number to a plain one.
    pub(super) fn declared_as_number(self, value: Val) -> Val {
        if let Operand::Declared(number) = self.operand(&value) { Val::Num(number) } else { value }
    }

    /// Applies [`Self::declared_as_text`] at every depth.
    pub(super) fn all_declared_as_text(self, value: Val) -> Val {
        self.map_recursively(value, Self::declared_as_text)
    }

    /// Applies [`Self::declared_as_number`] at every depth.
    pub(super) fn all_declared_as_numbers(self, value: Val) -> Val {
        self.map_recursively(value, Self::declared_as_number)
    }

    /// As [`Self::all_declared_as_numbers`], and also turns numeric CSV cells into numbers.
    pub(super) fn all_declared_and_cells_as_numbers(self, value: Val) -> Val {
        self.map_recursively(value, |rules, value| match &value {
            Val::TStr(text) if rules.is_numeric_cell(text) => {
                rules.number(&value).map_or(value, Val::Num)
            }
            _ => rules.declared_as_number(value),
        })
    }

    fn map_recursively(self, value: Val, change: fn(Self, Val) -> Val) -> Val {
        let inner = |child: &Val| self.map_recursively(child.clone(), change);
        match &value {
            _ if !self.subject.text_options.has_declared
                && !self.subject.text_options.has_cells =>
            {
                value
            }
            Val::Arr(items) => items.iter().map(inner).collect(),
            Val::Obj(members) => Val::obj(
                members
                    .iter()
                    .map(|(name, member)| (self.declared_as_text(name.clone()), inner(member)))
                    .collect(),
            ),
            _ => change(self, value),
        }
    }

    /// Returns the value as a number, parsing it if it is text.
    pub(super) fn number(self, value: &Val) -> Option<Num> {
        match self.operand(value) {
            Operand::Plain(number) => Some(number.clone()),
            Operand::Declared(number) => Some(number),
            Operand::Text(text) => number::parse_number(text),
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
            Operand::Plain(Num::Dec(digits)) => {
                self.subject.exact_fractions.borrow().contains(digits)
            }
            Operand::Plain(_) | Operand::Other => false,
            Operand::Declared(_) | Operand::Text(_) => true,
        }
    }

    /// Wraps a result of exact arithmetic, and remembers a fraction so that it stays exact in later
    /// operations.
    fn keep_exact(self, number: Num) -> Val {
        if let Num::Dec(digits) = &number {
            self.subject.exact_fractions.borrow_mut().insert(Rc::clone(digits));
        }
        Val::Num(number)
    }

    pub(super) fn negate(self, value: Val) -> ValR {
        match (self.is_exact(&value), self.for_arithmetic(value)?) {
            (true, Val::Num(number)) => Ok(self.keep_exact(-number)),
            (_, other) => -other,
        }
    }

    /// Rounds an exact fraction, of which a double could lose digits. Any other number is returned
    /// unrounded, for jq's own function to round.
    pub(super) fn round(self, value: Val, mode: RoundingMode) -> ValR {
        let is_exact = self.is_exact(&value);
        Ok(match self.for_arithmetic(value)? {
            Val::Num(number @ Num::Dec(_)) if is_exact => {
                Val::Num(number::rounded(&number, mode).unwrap_or(number))
            }
            other => other,
        })
    }

    /// Describes, for a message, the first of `texts` that a field of the record holds, with the
    /// path of that field.
    fn describe(self, texts: &[&Val]) -> String {
        let path_of = |text| self.names.path_of(text, &self.subject.record);
        let located = texts.iter().find_map(|text| Some((path_of(text)?, *text)));
        let (field, text) = located.unwrap_or_else(|| ("a text".to_owned(), texts[0]));
        let text =
            if let Val::TStr(text) = text { String::from_utf8_lossy(text) } else { "".into() };
        // The text is shortened and its control characters are replaced, because the message
        // reaches logs and terminals.
        format!("{field:.80} is '{text:.40}'").replace(char::is_control, "\u{fffd}")
    }

    fn warn(self, texts: &[&Val], warning: &str) {
        if self.subject.text_options.wants_warning {
            self.subject.warning.get_or_init(|| format!("{}, {warning}", self.describe(texts)));
        }
    }

    fn is_numeric_cell(self, text: &[u8]) -> bool {
        self.subject.text_options.has_cells
            && number::is_numeric_text(text)
            && !number::has_leading_zero(text)
    }

    /// Compares two values for `<` and its relatives. Text that is compared with a number is
    /// converted, and fails if it is not numeric.
    pub(super) fn order(self, left: &Val, right: &Val) -> Result<Ordering, Error> {
        use Operand::{Other, Plain, Text};
        match (self.operand(left), self.operand(right)) {
            (Plain(first), Plain(other)) if !self.is_exact(left) && !self.is_exact(right) => {
                Ok(first.cmp(other))
            }
            (Other, _) | (_, Other) => {
                order_parts(left, right, &|first, other| self.order(first, other))
            }
            (Text(first), Text(other))
                if !(self.is_numeric_cell(first) && self.is_numeric_cell(other)) =>
            {
                self.order_text(left, right)
            }
            _ => Ok(number::order(
                &self.require_number(left, "compare")?,
                &self.require_number(right, "compare")?,
            )),
        }
    }

    /// As [`Self::order`], where one operand is written as a string, such as a literal or a call of
    /// `tostring`. Two texts are then compared as text, even if both are numeric cells.
    pub(super) fn order_text(self, left: &Val, right: &Val) -> Result<Ordering, Error> {
        let (Val::TStr(first), Val::TStr(other)) = (left, right) else {
            return self.order(left, right);
        };
        if number::text_order_may_differ(first, other) {
            self.warn(&[left, right], ORDERED_WARNING);
        }
        Ok(first.cmp(other))
    }

    /// Implements `==`. Text equals a plain number only if it is a numeric cell.
    pub(super) fn equal(self, left: &Val, right: &Val) -> bool {
        use Operand::{Declared, Other, Plain, Text};
        let has_same_number = || {
            let both = self.number(left).zip(self.number(right));
            both.is_some_and(|(first, other)| number::order(&first, &other).is_eq())
        };
        match (self.operand(left), self.operand(right)) {
            (Plain(first), Plain(other)) if !self.is_exact(left) && !self.is_exact(right) => {
                first == other
            }
            (Plain(_) | Declared(_), Plain(_) | Declared(_)) => has_same_number(),
            (Plain(_), Text(text)) | (Text(text), Plain(_)) => {
                let is_same = !number::has_leading_zero(text) && has_same_number();
                if is_same && !self.is_numeric_cell(text) {
                    self.warn(
                        &[if matches!(left, Val::Num(_)) { right } else { left }],
                        UNEQUAL_WARNING,
                    );
                }
                is_same && self.is_numeric_cell(text)
            }
            (Other, Other) => {
                let unless_equal =
                    |first: &Val, other: &Val| Ok(self.equal(first, other).cmp(&true));
                order_parts(left, right, &unless_equal).is_ok_and(Ordering::is_eq)
            }
            _ => left == right,
        }
    }

    /// Applies an arithmetic operator. Text is converted to a number, unless the operation joins,
    /// splits or repeats it.
    pub(super) fn calculate(self, left: Val, operator: Math, right: Val) -> ValR {
        use Operand::{Declared, Other, Plain, Text};
        if let (Val::Arr(all), Math::Sub, Val::Arr(unwanted)) = (&left, operator, &right) {
            let stays = |item: &&Val| !unwanted.iter().any(|other| self.equal(item, other));
            return Ok(all.iter().filter(stays).cloned().collect());
        }
        let uses_jq_operator = match (self.operand(&left), operator, self.operand(&right)) {
            (Other, ..) | (.., Other) => return operator.run(left, right),
            (Text(first), Math::Add, Text(other)) => {
                // Two cells without a fraction are joined as text ("12" + "34" is "1234"), because
                // users' programs build record keys from ids in that way.
                let is_sum = self.is_numeric_cell(first)
                    && self.is_numeric_cell(other)
                    && (first.contains(&b'.') || other.contains(&b'.'));
                if !is_sum && number::is_numeric_text(first) && number::is_numeric_text(other) {
                    self.warn(&[&left, &right], JOINED_WARNING);
                }
                !is_sum
            }
            (Text(_), Math::Div, Text(text)) => !number::is_numeric_text(text),
            (Declared(_), Math::Add, Text(_)) => self.decide_join_or_add(&right)?,
            (Text(_), Math::Add, Declared(_)) => self.decide_join_or_add(&left)?,
            (Text(text), Math::Mul, Plain(_)) => self.is_program_literal(text, &left),
            (Plain(_), Math::Mul, Text(text)) => self.is_program_literal(text, &right),
            _ => false,
        };
        if uses_jq_operator {
            return operator.run(self.declared_as_text(left), self.declared_as_text(right));
        }
        let is_exact = self.is_exact(&left) || self.is_exact(&right);
        let left = self.for_arithmetic(left)?;
        let right = self.for_arithmetic(right)?;
        if let (Val::Num(first), Val::Num(other), true) = (&left, &right, is_exact)
            && let Some(result) = number::calculate_exactly(first, operator, other)
        {
            return Ok(self.keep_exact(result));
        }
        operator.run(left, right)
    }

    /// Whether `+` joins `text` to a declared number, rather than adding the two. Numeric text is
    /// added, and other text is joined. Non-numeric text from a field of the record is an error.
    fn decide_join_or_add(self, text: &Val) -> Result<bool, Error> {
        let is_number = self.number(text).is_some();
        if !is_number && self.names.is_field(text, &self.subject.record) {
            let field = self.describe(&[text]);
            return Err(Error::str(format!(
                "cannot calculate: {field}, which is not a number; {JOIN_ADVICE}"
            )));
        }
        self.warn(
            &[text],
            &if is_number {
                format!("{ADDED_WARNING}; {JOIN_ADVICE}")
            } else {
                APPENDED_WARNING.into()
            },
        );
        Ok(!is_number)
    }

    /// Turns a declared number into a plain one if it indexes an array. Any other key stays as it
    /// is.
    pub(super) fn key(self, container: &Val, key: Val) -> Val {
        if matches!(container, Val::Arr(_)) { self.declared_as_number(key) } else { key }
    }

    /// Whether `text` is a string literal of the program, and no field of the record has that
    /// value. `*` then repeats it, as for padding with `"0"`, instead of multiplying it as a
    /// number.
    fn is_program_literal(self, text: &[u8], value: &Val) -> bool {
        self.names.has_string(text) && self.names.path_of(value, &self.subject.record).is_none()
    }

    /// As [`Self::calculate`], where one operand is written as a string. That means joining,
    /// splitting or repeating, as in `"0" * 3 + .id`.
    pub(super) fn calculate_text(self, left: Val, operator: Math, right: Val) -> ValR {
        let has_plain = matches!((&left, &right), (Val::Num(_), _) | (_, Val::Num(_)));
        let has_numeric_text = matches!(&right, Val::TStr(text) if number::is_numeric_text(text));
        match operator {
            Math::Add if !has_plain => self.declared_as_text(left) + self.declared_as_text(right),
            Math::Div if !has_plain && !has_numeric_text => {
                self.declared_as_text(left) / self.declared_as_text(right)
            }
            Math::Mul => self.declared_as_number(left) * self.declared_as_number(right),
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

    /// Sorts `items` by their `keys`, in runs of equal keys. With `is_ordering`, text among the
    /// keys may be converted to numbers, as for `<`. Without it, the keys are only grouped, and no
    /// text is converted.
    pub(super) fn sorted_groups(
        self,
        items: &Val,
        keys: Val,
        is_ordering: bool,
    ) -> Result<Vec<Vec<Val>>, Error> {
        let (Val::Arr(items), Val::Arr(mut keys)) = (items, self.all_declared_as_numbers(keys))
        else {
            return Err(Error::typ(items.clone(), "array"));
        };
        if is_ordering {
            self.convert_sort_keys(Rc::make_mut(&mut keys).iter_mut().collect())?;
        }
        let mut pairs: Vec<(&Val, &Val)> = keys.iter().zip(items.iter()).collect();
        pairs.sort_by(|(first, _), (other, _)| total_order(first, other));
        let sorted_groups =
            pairs.chunk_by(|(first, _), (other, _)| total_order(first, other).is_eq());
        Ok(sorted_groups.map(|run| run.iter().map(|(_, item)| (*item).clone()).collect()).collect())
    }

    /// Converts all texts among values that a sort compares, or none. Deciding pair by pair would
    /// give no total order.
    fn convert_sort_keys(self, values: Vec<&mut Val>) -> Result<(), Error> {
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
        parts.into_values().try_for_each(|values| self.convert_sort_keys(values))
    }
}

type Order<'a> = &'a dyn Fn(&Val, &Val) -> Result<Ordering, Error>;

/// jq's order of two values, with `order` for the parts of two arrays or of two objects with the
/// same keys.
fn order_parts(left: &Val, right: &Val, order: Order<'_>) -> Result<Ordering, Error> {
    let first_unequal = |pairs: &mut dyn Iterator<Item = (&Val, &Val)>, otherwise| {
        let mut orders = pairs.map(|(first, other)| order(first, other));
        orders.find(|found| !matches!(found, Ok(Ordering::Equal))).unwrap_or(Ok(otherwise))
    };
    match (left, right) {
        (Val::Arr(first), Val::Arr(other)) => {
            first_unequal(&mut first.iter().zip(other.iter()), first.len().cmp(&other.len()))
        }
        (Val::Obj(first), Val::Obj(other))
            if first.len() == other.len() && first.keys().all(|name| other.contains_key(name)) =>
        {
            let mut names: Vec<&Val> = first.keys().collect();
            names.sort();
            let mut pairs = names.into_iter().map(|name| (&first[name], &other[name]));
            first_unequal(&mut pairs, Ordering::Equal)
        }
        _ => Ok(left.cmp(right)),
    }
}

/// jq's order, with every digit of its numbers.
fn total_order(left: &Val, right: &Val) -> Ordering {
    match (left, right) {
        (Val::Num(first), Val::Num(other)) => number::order(first, other),
        _ => order_parts(left, right, &|first, other| Ok(total_order(first, other)))
            .unwrap_or(Ordering::Equal),
    }
}
