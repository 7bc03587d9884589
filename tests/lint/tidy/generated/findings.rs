//! The findings with their cures, in one region for each impact.

use super::{fill, keep_current};
use purlin_admin_api::findings::EXPLANATIONS;

#[test]
fn the_manual_has_each_finding_with_its_cure() {
    keep_current("docs/reference/FINDINGS.md", |page| {
        let mut left = EXPLANATIONS.to_vec();
        let page = fill(page, |impacts| {
            let mut table = "| Code | Meaning | What to do |\n|---|---|---|\n".to_owned();
            let listed = left.extract_if(.., |it| {
                impacts.split(' ').any(|name| name == format!("{:?}", it.code.finding("").impact))
            });
            for it in listed {
                assert!(!it.meaning.is_empty() && !it.cure.is_empty(), "explain {}", it.code.name);
                table += &format!("| `{}` | {} | {} |\n", it.code.name, it.meaning, it.cure);
            }
            table
        });
        assert!(left.is_empty(), "no region names the impact of {left:?}");
        page
    });
}
