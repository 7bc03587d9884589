//! The rules as jq functions, for rewritten programs.

use super::rules::Rules;
use crate::jq::program::Data;
use bigdecimal::RoundingMode;
use jaq_core::native::{Fun, bome, run, v};
use jaq_core::ops::{Cmp, Math};
use jaq_core::{Cv, RunPtr, ValXs};
use jaq_json::{Val, ValR};

type Call<'a> = Cv<'a, Data>;

fn of_input<'a>(
    (context, input): Call<'a>,
    work: impl FnOnce(Rules<'a>, Val) -> ValR,
) -> ValXs<'a, Val> {
    bome(work(context.data().rules, input))
}

fn of_operands<'a>(
    (mut context, _): Call<'a>,
    work: impl FnOnce(Rules<'a>, Val, Val) -> ValR,
) -> ValXs<'a, Val> {
    let (right, left) = (context.pop_var(), context.pop_var());
    bome(work(context.data().rules, left, right))
}

fn compare(call: Call<'_>, test: Cmp) -> ValXs<'_, Val> {
    of_operands(call, |rules, left, right| {
        Ok(Val::Bool(match test {
            Cmp::Eq | Cmp::Ne => test.run(&rules.equal(&left, &right), &true),
            _ => test.run(&(rules.order(&left, &right)? as i8), &0),
        }))
    })
}

fn calculate(call: Call<'_>, operator: Math) -> ValXs<'_, Val> {
    of_operands(call, |rules, left, right| rules.calculate(left, operator, right))
}

fn calculate_text(call: Call<'_>, operator: Math) -> ValXs<'_, Val> {
    of_operands(call, |rules, left, right| rules.calculate_text(left, operator, right))
}

fn round(call: Call<'_>, mode: RoundingMode) -> ValXs<'_, Val> {
    of_input(call, |rules, input| rules.round(input, mode))
}

fn sorted(call: Call<'_>) -> ValXs<'_, Val> {
    of_operands(call, |rules, items, keys| {
        Ok(rules.runs(&items, keys, true)?.into_iter().flatten().collect())
    })
}

fn grouped(call: Call<'_>) -> ValXs<'_, Val> {
    of_operands(call, |rules, items, keys| {
        Ok(rules.runs(&items, keys, false)?.into_iter().map(Val::from_iter).collect())
    })
}

pub(in crate::jq) fn functions() -> impl Iterator<Item = Fun<Data>> {
    let of_one: [(&str, RunPtr<Data>); 9] = [
        ("_shown", |call| of_input(call, |rules, it| Ok(rules.shown(it)))),
        ("_all_shown", |call| of_input(call, |rules, it| Ok(rules.all_shown(it)))),
        ("_unquoted", |call| of_input(call, |rules, it| Ok(rules.unquoted(it)))),
        ("_all_unquoted", |call| of_input(call, |rules, it| Ok(rules.all_unquoted(it)))),
        ("_spelled", |call| of_input(call, |rules, it| Ok(rules.number(&it).map_or(it, Val::Num)))),
        ("_number", |call| of_input(call, Rules::for_arithmetic)),
        ("_down", |call| round(call, RoundingMode::Floor)),
        ("_up", |call| round(call, RoundingMode::Ceiling)),
        ("_nearest", |call| round(call, RoundingMode::HalfUp)),
    ];
    let of_two: [(&str, RunPtr<Data>); 16] = [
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
        ("text +", |call| calculate_text(call, Math::Add)),
        ("text *", |call| calculate_text(call, Math::Mul)),
        ("text /", |call| calculate_text(call, Math::Div)),
    ];
    let with_arity = |arity| move |(name, work)| run::<Data>((name, v(arity), work));
    of_one.into_iter().map(with_arity(0)).chain(of_two.into_iter().map(with_arity(2)))
}
