//! Exposes `NumberRules` as jq functions. Those rules say when a JSON string counts as a number.
//! One such case is a *declared* number: a field that JSON shows as a string, but that its schema
//! declares numeric. The module `rewrite` replaces a program's operators with calls of these
//! functions.

use super::rules::NumberRules;
use crate::jq::program::Data;
use bigdecimal::RoundingMode;
use jaq_core::native::{Fun, bome, run, v};
use jaq_core::ops::{Cmp, Math};
use jaq_core::{Cv, RunPtr, ValT as _, ValXs};
use jaq_json::{Val, ValR};

/// The context and the input value with which jaq, the jq engine, calls a function.
type Call<'a> = Cv<'a, Data>;

/// Applies `work` to the call's input. jaq's `bome` turns the one result into a stream of outputs.
fn with_input<'a>(
    (context, input): Call<'a>,
    work: impl FnOnce(NumberRules<'a>, Val) -> ValR,
) -> ValXs<'a, Val> {
    bome(work(context.data().rules, input))
}

/// Applies `work` to the call's two arguments, and ignores its input.
fn with_operands<'a>(
    (mut context, _): Call<'a>,
    work: impl FnOnce(NumberRules<'a>, Val, Val) -> ValR,
) -> ValXs<'a, Val> {
    let right = context.pop_var();
    let left = context.pop_var();
    bome(work(context.data().rules, left, right))
}

fn compare(call: Call<'_>, test: Cmp) -> ValXs<'_, Val> {
    with_operands(call, |rules, left, right| {
        Ok(Val::Bool(match test {
            Cmp::Eq | Cmp::Ne => test.run(&rules.equal(&left, &right), &true),
            _ => test.run(&(rules.order(&left, &right)? as i8), &0),
        }))
    })
}

/// As `compare`, but for an operand that the program writes as a string, such as a string literal
/// or a call of `tostring`. Two strings are then compared as text, even if both spell numbers.
fn compare_text(call: Call<'_>, test: Cmp) -> ValXs<'_, Val> {
    with_operands(call, |rules, left, right| {
        Ok(Val::Bool(test.run(&(rules.order_text(&left, &right)? as i8), &0)))
    })
}

/// Returns an array that tells for each item whether it equals the wanted value.
fn equal_items(call: Call<'_>) -> ValXs<'_, Val> {
    with_operands(call, |rules, items, wanted| {
        items.values().map(|item| Ok(Val::Bool(rules.equal(&item?, &wanted)))).collect()
    })
}

fn calculate(call: Call<'_>, operator: Math) -> ValXs<'_, Val> {
    with_operands(call, |rules, left, right| rules.calculate(left, operator, right))
}

/// As `calculate`, but for an operand that the program writes as a string, such as a string
/// literal.
fn calculate_text(call: Call<'_>, operator: Math) -> ValXs<'_, Val> {
    with_operands(call, |rules, left, right| rules.calculate_text(left, operator, right))
}

fn round(call: Call<'_>, mode: RoundingMode) -> ValXs<'_, Val> {
    with_input(call, |rules, input| rules.round(input, mode))
}

/// Sorts the array in the first argument by the keys in the second.
fn sorted(call: Call<'_>) -> ValXs<'_, Val> {
    with_operands(call, |rules, items, keys| {
        Ok(rules.sorted_groups(&items, keys, true)?.into_iter().flatten().collect())
    })
}

/// Groups the array in the first argument by the keys in the second.
fn grouped(call: Call<'_>) -> ValXs<'_, Val> {
    with_operands(call, |rules, items, keys| {
        Ok(rules.sorted_groups(&items, keys, false)?.into_iter().map(Val::from_iter).collect())
    })
}

/// Returns the functions by their jq names. The `_shown` functions turn declared numbers into text,
/// and the `_unquoted` ones into plain numbers. `_spelled` also converts text that spells a number,
/// and `_number` fails on any other text. The prefix `_all_` applies a conversion at every depth.
/// `_down`, `_up` and `_nearest` round.
pub(in crate::jq) fn functions() -> impl Iterator<Item = Fun<Data>> {
    let unary: [(&str, RunPtr<Data>); 12] = [
        ("_all_numeric", |call| {
            with_input(call, |rules, value| Ok(rules.all_declared_and_cells_as_numbers(value)))
        }),
        ("_negated", |call| with_input(call, NumberRules::negate)),
        ("_sum", |call| with_input(call, NumberRules::sum)),
        ("_shown", |call| with_input(call, |rules, value| Ok(rules.declared_as_text(value)))),
        ("_all_shown", |call| {
            with_input(call, |rules, value| Ok(rules.all_declared_as_text(value)))
        }),
        ("_unquoted", |call| with_input(call, |rules, value| Ok(rules.declared_as_number(value)))),
        ("_all_unquoted", |call| {
            with_input(call, |rules, value| Ok(rules.all_declared_as_numbers(value)))
        }),
        ("_spelled", |call| {
            with_input(call, |rules, value| Ok(rules.number(&value).map_or(value, Val::Num)))
        }),
        ("_number", |call| with_input(call, NumberRules::for_arithmetic)),
        ("_down", |call| round(call, RoundingMode::Floor)),
        ("_up", |call| round(call, RoundingMode::Ceiling)),
        ("_nearest", |call| round(call, RoundingMode::HalfUp)),
    ];
    let binary: [(&str, RunPtr<Data>); 22] = [
        ("_key", |call| {
            with_operands(call, |rules, container, key| Ok(rules.key(&container, key)))
        }),
        ("_equal_items", |call| equal_items(call)),
        ("_sorted", |call| sorted(call)),
        ("_grouped", |call| grouped(call)),
        ("<", |call| compare(call, Cmp::Lt)),
        ("<=", |call| compare(call, Cmp::Le)),
        (">", |call| compare(call, Cmp::Gt)),
        (">=", |call| compare(call, Cmp::Ge)),
        ("==", |call| compare(call, Cmp::Eq)),
        ("!=", |call| compare(call, Cmp::Ne)),
        ("+", |call| calculate(call, Math::Add)),
        ("-", |call| calculate(call, Math::Sub)),
        ("*", |call| calculate(call, Math::Mul)),
        ("/", |call| calculate(call, Math::Div)),
        ("%", |call| calculate(call, Math::Rem)),
        ("text <", |call| compare_text(call, Cmp::Lt)),
        ("text <=", |call| compare_text(call, Cmp::Le)),
        ("text >", |call| compare_text(call, Cmp::Gt)),
        ("text >=", |call| compare_text(call, Cmp::Ge)),
        ("text +", |call| calculate_text(call, Math::Add)),
        ("text *", |call| calculate_text(call, Math::Mul)),
        ("text /", |call| calculate_text(call, Math::Div)),
    ];
    let with_arity = |arity| move |(name, work)| run::<Data>((name, v(arity), work));
    unary.into_iter().map(with_arity(0)).chain(binary.into_iter().map(with_arity(2)))
}
