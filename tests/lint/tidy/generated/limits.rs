//! The values of limits. The text of a link to `FILE.rs#CONSTANT` is that constant's value, in the
//! unit that its name or type gives.

use super::keep_current;
use crate::read;

/// Evaluates literals that are joined by `+`, `<<` and `*`.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((left, right)) = expression.split_once("<<") {
        Some(evaluate(left)? << evaluate(right)?)
    } else if let Some((left, right)) = expression.split_once('+') {
        Some(evaluate(left)? + evaluate(right)?)
    } else if let Some((left, right)) = expression.split_once('*') {
        Some(evaluate(left)? * evaluate(right)?)
    } else {
        expression.trim().replace('_', "").parse().ok()
    }
}

fn grouped(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1000),
    }
}

/// The number in the first of `units` that it is a multiple of, if it is at least that unit's minimum.
fn in_unit(number: u64, units: &[(&str, u64, u64)]) -> Option<String> {
    let fits =
        |(_, size, least): &&(_, u64, u64)| number.is_multiple_of(*size) && number / size >= *least;
    units.iter().find(fits).map(|(unit, size, _)| format!("{} {unit}", grouped(number / size)))
}

fn value(source: &str, constant: &str) -> Option<String> {
    const BYTES: &[(&str, u64, u64)] =
        &[("GiB", 1 << 30, 1), ("MiB", 1 << 20, 1), ("KiB", 1 << 10, 2), ("bytes", 1, 0)];
    const TIMES: &[(&str, u64, u64)] = &[("minutes", 60_000, 2), ("s", 1000, 1), ("ms", 1, 0)];
    let (_, definition) = source.split_once(&format!("const {constant}:"))?;
    let expression = definition.split_once('=')?.1.split_once(';')?.0.trim();
    if let Some(seconds) = expression.strip_prefix("Duration::from_secs(") {
        return in_unit(evaluate(seconds.strip_suffix(')')?)? * 1000, TIMES);
    }
    let number = evaluate(expression)?;
    match constant.split('_').find(|word| ["BYTES", "MS", "S"].contains(word)) {
        Some("BYTES") => in_unit(number, BYTES),
        Some("MS") => in_unit(number, TIMES),
        Some(_) if !constant.contains("_PER_S") => in_unit(number * 1000, TIMES),
        _ => Some(grouped(number)),
    }
}

fn with_values(page: &str, read: impl Fn(&str) -> String) -> String {
    const LINK: &str = "](../../";
    let mut parts = page.split(LINK);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let target = part.split(')').next().unwrap_or_default();
        if let Some((path, constant)) = target.split_once('#').filter(|it| it.0.ends_with(".rs")) {
            text.truncate(text.rfind('[').expect("a link has a text") + 1);
            text += &value(&read(path), constant)
                .unwrap_or_else(|| panic!("{target} is no constant that is made of literals"));
        }
        text += LINK;
        text += part;
    }
    text
}

#[test]
fn the_manual_has_the_values_of_the_limits() {
    keep_current("docs/reference/LIMITS.md", |page| with_values(page, read));
}

#[test]
fn a_stale_value_is_replaced_in_its_unit() {
    for (definition, shown) in [
        ("A_MAX: usize = 1_500_000", "1,500,000"),
        ("A_BYTES_MAX: usize = 8 * 1024 * 1024", "8 MiB"),
        ("A_BYTES: usize = 1 << 10", "1,024 bytes"),
        ("A_MS_MAX: u64 = 300_000", "5 minutes"),
        ("A_PER_S_MAX: u32 = 200", "200"),
        ("A: Duration = Duration::from_secs(60)", "60 s"),
    ] {
        let name = definition.split(':').next().unwrap_or_default();
        let page = |text| format!("[other](../../b.rs) and [{text}](../../a.rs#{name}).");
        assert_eq!(with_values(&page("7"), |_| format!("const {definition};")), page(shown));
    }
}
