//! Strings that stand for numbers, such as decimals and 64-bit Protobuf integers.
//!
//! They stay strings to jq, and count as numbers where they meet a number or one another. jaq's values
//! cannot carry a tag, so such a string is known by its address: it borrows from the decoded record.
//! A record that has any runs a rewritten program, whose operators are the functions of this module.

mod rewrite;

pub(super) use rewrite::definitions;

use super::json;
use super::program::Data;
use bigdecimal::{BigDecimal, RoundingMode};
use bytes::Bytes;
use jaq_core::native::{Fun, bome, run, v};
use jaq_core::ops::Math;
use jaq_core::{Cv, ValXs};
use jaq_json::read::parse_single;
use jaq_json::{Map, Num, Val};
use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Those of one record.
#[derive(Default)]
pub(crate) struct QuotedNumbers {
    /// By address. Holding them keeps jaq from changing one in place.
    texts: BTreeMap<usize, Bytes>,
    /// What was calculated from them, likewise, so that the next operation is exact too.
    results: RefCell<BTreeMap<usize, (Val, Num)>>,
}

impl QuotedNumbers {
    pub(super) fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Parses decoded JSON, in which they begin at `offsets`.
    pub(crate) fn parse(&mut self, json: &Bytes, offsets: &[u32]) -> Option<Val> {
        self.parse_part(json, json, offsets)
    }

    fn parse_part(&mut self, all: &Bytes, part: &[u8], offsets: &[u32]) -> Option<Val> {
        let offset = |slice: &[u8]| slice.as_ptr().addr() - all.as_ptr().addr();
        let offsets = &offsets[offsets.partition_point(|at| (*at as usize) < offset(part))..];
        match part {
            _ if offsets.first().is_none_or(|at| *at as usize >= offset(part) + part.len()) => {
                parse_single(part).ok()
            }
            [b'"', digits @ .., b'"'] => {
                self.texts.insert(digits.as_ptr().addr(), all.slice_ref(digits));
                Some(Val::utf8_str(all.slice_ref(digits)))
            }
            [b'[', ..] => {
                let mut items = Vec::new();
                json::elements(part, |item| {
                    self.parse_part(all, item, offsets).map(|item| items.push(item))
                })?;
                Some(Val::Arr(items.into()))
            }
            _ => {
                let mut members = Vec::new();
                json::object(part, 0, 0, |name, value| members.push((name, value)))?;
                let member = |(name, value): (&[u8], _)| {
                    let quoted = &all[offset(name) - 1..=offset(name) + name.len()];
                    Some((parse_single(quoted).ok()?, self.parse_part(all, value, offsets)?))
                };
                members.into_iter().map(member).collect::<Option<Map>>().map(Val::obj)
            }
        }
    }

    fn keep(&self, result: Val, number: Num) -> Val {
        self.results.borrow_mut().extend(address(&result).map(|at| (at, (result.clone(), number))));
        result
    }

    fn number(&self, value: &Val) -> Option<Num> {
        if let Some((whole, number)) = self.results.borrow().get(&address(value)?) {
            return (whole == value).then(|| number.clone());
        }
        let Val::TStr(text) = value else { return None };
        self.texts.get(&text.as_ptr().addr()).filter(|whole| whole.len() == text.len())?;
        Some(number(str::from_utf8(text).ok()?))
    }

    /// Both as numbers, if one stands for a number, and the other does too or is one.
    fn pair(&self, left: &Val, right: &Val) -> Option<(Num, Num)> {
        match ((left, self.number(left)), (right, self.number(right))) {
            ((Val::Num(left), _), (_, Some(right))) => Some((left.clone(), right)),
            ((_, Some(left)), (Val::Num(right), _)) => Some((left, right.clone())),
            ((_, left), (_, right)) => left.zip(right),
        }
    }

    fn unquoted(&self, value: &Val) -> Val {
        match value {
            Val::Arr(items) => items.iter().map(|item| self.unquoted(item)).collect(),
            Val::Obj(members) => Val::obj(
                members.iter().map(|(name, it)| (name.clone(), self.unquoted(it))).collect(),
            ),
            _ => self.number(value).map_or_else(|| value.clone(), Val::Num),
        }
    }

    fn compare(&self, left: &Val, right: &Val) -> Ordering {
        match (left, right, self.pair(left, right)) {
            (.., Some((left, right))) => {
                exact(&left).zip(exact(&right)).map_or_else(|| left.cmp(&right), |(a, b)| a.cmp(&b))
            }
            (Val::Arr(left), Val::Arr(right), _) => {
                let mut orders = left.iter().zip(right.iter()).map(|(a, b)| self.compare(a, b));
                orders.find(|order| order.is_ne()).unwrap_or(left.len().cmp(&right.len()))
            }
            (Val::Obj(left), Val::Obj(right), _)
                if left.len() == right.len()
                    && left.keys().all(|name| right.contains_key(name)) =>
            {
                let orders =
                    left.iter().map(|(name, value)| (name, self.compare(value, &right[name])));
                orders
                    .filter(|(_, order)| order.is_ne())
                    .min()
                    .map_or(Ordering::Equal, |(_, order)| order)
            }
            _ => left.cmp(right),
        }
    }
}

fn address(value: &Val) -> Option<usize> {
    match value {
        Val::TStr(text) => Some(text.as_ptr().addr()),
        Val::Num(Num::Dec(digits)) => Some(digits.as_ptr().addr()),
        _ => None,
    }
}

fn number(text: &str) -> Num {
    Num::from_str_radix(text, 10).unwrap_or_else(|| match text {
        "NaN" | "Infinity" | "-Infinity" => Num::from_dec_str(text),
        _ => Num::Dec(text.to_owned().into()),
    })
}

/// `None` for NaN and the infinities.
fn exact(number: &Num) -> Option<BigDecimal> {
    number.to_string().parse().ok()
}

fn calculate<'a>((mut context, _): Cv<'a, Data>, operator: Math) -> ValXs<'a, Val> {
    let (right, left) = (context.pop_var(), context.pop_var());
    let numbers = context.data().numbers;
    if let (Math::Sub, Val::Arr(all), Val::Arr(unwanted)) = (operator, &left, &right) {
        let stays = |item: &&Val| unwanted.iter().all(|it| numbers.compare(item, it).is_ne());
        return bome(Ok(all.iter().filter(stays).cloned().collect()));
    }
    let Some((one, other)) = numbers.pair(&left, &right) else {
        return bome(operator.run(left, right));
    };
    let result = match (operator, exact(&one).zip(exact(&other))) {
        (Math::Add, Some((a, b))) => a + b,
        (Math::Sub, Some((a, b))) => a - b,
        (Math::Mul, Some((a, b))) => a * b,
        _ => return bome(operator.run(Val::Num(one), Val::Num(other))),
    };
    let result = number(&result.to_plain_string());
    let is_whole = |it: &Val| matches!(it, Val::TStr(text) if !text.contains(&b'.'));
    let shown = match operator {
        // Pipelines join ids into keys, which must not change. Beside a number, this is the sum.
        Math::Add if is_whole(&left) && is_whole(&right) => operator.run(left, right),
        _ => Ok(Val::Num(result.clone())),
    };
    bome(shown.map(|shown| numbers.keep(shown, result)))
}

/// Leaves other values for jq's own function.
fn round<'a>((context, value): Cv<'a, Data>, mode: RoundingMode) -> ValXs<'a, Val> {
    let Some(found) = context.data().numbers.number(&value) else { return bome(Ok(value)) };
    let whole = exact(&found).map(|it| number(&it.with_scale_round(0, mode).to_plain_string()));
    bome(Ok(Val::Num(whole.unwrap_or(found))))
}

pub(super) fn functions() -> [Fun<Data>; 10] {
    [
        run::<Data>(("_down", v(0), |call| round(call, RoundingMode::Floor))),
        run::<Data>(("_up", v(0), |call| round(call, RoundingMode::Ceiling))),
        run::<Data>(("_nearest", v(0), |call| round(call, RoundingMode::HalfUp))),
        run::<Data>(("_unquoted", v(0), |(context, value)| {
            bome(Ok(context.data().numbers.unquoted(&value)))
        })),
        run::<Data>(("!compare", v(2), |(mut context, _)| {
            let (right, left) = (context.pop_var(), context.pop_var());
            bome(Ok(Val::from(context.data().numbers.compare(&left, &right) as isize)))
        })),
        run::<Data>(("+", v(2), |call| calculate(call, Math::Add))),
        run::<Data>(("-", v(2), |call| calculate(call, Math::Sub))),
        run::<Data>(("*", v(2), |call| calculate(call, Math::Mul))),
        run::<Data>(("/", v(2), |call| calculate(call, Math::Div))),
        run::<Data>(("%", v(2), |call| calculate(call, Math::Rem))),
    ]
}
