//! Reads amounts as people type them: `$1,000`, `20 USD`, `1 000 000`.
//!
//! A comma is removed only between groups of three digits. In `1,5` or `0,500` it may be a decimal
//! separator, so such a text stays as it is, and its validation fails.

pub(super) const DOLLARS_ADVICE: &str =
    "Enter an amount of dollars with a point for decimals, such as 1000 or 12.50.";

pub(super) fn dollars(entered: &str) -> String {
    let amount = entered
        .trim()
        .trim_matches('$')
        .trim_start_matches("USD")
        .trim_end_matches("USD")
        .trim_end_matches("usd")
        .trim();
    ungrouped(if amount.is_empty() { entered } else { amount })
}

/// Removes the separators of thousands.
pub(super) fn ungrouped(entered: &str) -> String {
    let (whole, fraction) = entered.split_at(entered.find('.').unwrap_or(entered.len()));
    let groups = Vec::from_iter(whole.split([',', ' ', '_', '\u{a0}', '\u{202f}']));
    let digits = groups.concat();
    let is_grouped = (1..=3).contains(&groups[0].len())
        && groups[1..].iter().all(|group| group.len() == 3)
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && !digits.starts_with('0');
    if is_grouped {
        digits + fraction
    } else {
        entered.to_owned()
    }
}
