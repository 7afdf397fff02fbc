//! Prices, weights and durations. They are parsed as decimals, because floats would lose digits.

use policy::PerMillion;
use rust_decimal::Decimal;

/// Decimals of an amount of US dollars.
const DOLLAR_DECIMALS: u32 = 9;

/// Converts seconds (`30`, `0.5`, `600.0`) to a duration.
pub(crate) fn seconds(number: &str) -> Option<String> {
    match integer(scaled(number, 1_000)?)? {
        0 => None,
        millis if millis.is_multiple_of(1_000) => Some(format!("{}s", millis / 1_000)),
        millis => Some(format!("{millis}ms")),
    }
}

/// Converts US dollars per token to US dollars per million tokens; `None` if the
/// text is not an amount or has more decimals than Tyr stores.
pub(crate) fn per_million(per_token: &str) -> Option<String> {
    price(per_token, 1_000_000)
}

/// Converts US dollars per unit to US dollars per thousand units.
pub(crate) fn per_thousand(each: &str) -> Option<String> {
    price(each, 1_000)
}

fn price(each: &str, units: u64) -> Option<String> {
    let price = scaled(each, units)?.to_string();
    PerMillion::from_decimal(&price).is_ok().then_some(price)
}

/// Parses a whole number: `100`, `1e3`, `60.0`.
pub(crate) fn whole(number: &str) -> Option<u64> {
    integer(scaled(number, 1)?)
}

/// Converts an amount of US dollars to plain decimals, truncated to what Tyr stores.
pub(crate) fn dollars(number: &str) -> Option<String> {
    let amount = scaled(number, 1)?;
    // A tiny amount is rounded up, because a budget cannot be zero.
    let least = Decimal::new(i64::from(!amount.is_zero()), DOLLAR_DECIMALS);
    let stored = amount.trunc_with_scale(DOLLAR_DECIMALS).max(least);
    Some(stored.normalize().to_string())
}

/// Returns true if the text is a non-negative number.
pub(crate) fn is_amount(number: &str) -> bool {
    scaled(number, 1).is_some()
}

pub(crate) fn is_zero(number: &str) -> bool {
    scaled(number, 1) == Some(Decimal::ZERO)
}

/// Parses a non-negative number, and multiplies it by `factor`.
fn scaled(number: &str, factor: u64) -> Option<Decimal> {
    let number = number
        .trim()
        .parse()
        .ok()
        .filter(Decimal::is_sign_positive)?;
    Some(number.checked_mul(factor.into())?.normalize())
}

fn integer(number: Decimal) -> Option<u64> {
    u64::try_from(number).ok().filter(|_| number.is_integer())
}

/// Weights are compared in millionths.
const SHARE_UNIT: u64 = 1_000_000;

/// Largest weight in the result.
const LARGEST_SHARE: u64 = 1_000_000;

/// Converts weights to whole numbers in the same proportion. A text that is not a
/// number counts as 1.
pub(crate) fn shares(numbers: &[String]) -> Vec<u64> {
    let units = |number: &String| u64::try_from(scaled(number, SHARE_UNIT)?.trunc()).ok();
    let scaled = Vec::from_iter(numbers.iter().map(|it| units(it).unwrap_or(SHARE_UNIT)));
    let divisor = scaled.iter().fold(0, |a, b| common_divisor(a, *b)).max(1);
    let largest = scaled.iter().max().copied().unwrap_or(0) / divisor;
    let shrink = largest.div_ceil(LARGEST_SHARE).max(1);
    let fit = |share: &u64| match share / divisor {
        0 => 0,
        share => (share / shrink).max(1),
    };
    scaled.iter().map(fit).collect()
}

fn common_divisor(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { common_divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_are_exact() {
        for (token, million) in [
            ("0.00000015", Some("0.15")),
            ("1.5e-07", Some("0.15")),
            ("6E-7", Some("0.6")),
            ("0", Some("0")),
            ("3e-6", Some("3")),
            ("0.000000000000001", Some("0.000000001")),
            ("0.0000000000000001", None),
            ("-1e-6", None),
            ("1e999", None),
            ("x", None),
            ("", None),
            (".5", Some("500000")),
        ] {
            assert_eq!(per_million(token).as_deref(), million, "{token}");
        }
    }

    #[test]
    fn dollars_are_no_finer_than_kept() {
        for (number, expected) in [
            ("100", Some("100")),
            ("1e2", Some("100")),
            ("250.50", Some("250.5")),
            ("0.0000000019", Some("0.000000001")),
            ("1e-12", Some("0.000000001")),
            ("0", Some("0")),
            ("many", None),
        ] {
            assert_eq!(dollars(number).as_deref(), expected, "{number}");
        }
    }

    #[test]
    fn shares_keep_their_proportion() {
        let check = |numbers: &[&str], expected: &[u64]| {
            let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            assert_eq!(shares(&numbers), expected, "{numbers:?}");
        };
        check(&["0.5", "0.5", "1.0"], &[1, 1, 2]);
        check(&["1", "3"], &[1, 3]);
        check(&["0", "0.25"], &[0, 1]);
        check(&["900000000", "1"], &[1_000_000, 1]);
        check(&["x", "2"], &[1, 2]);
        check(&[], &[]);
    }

    #[test]
    fn seconds_become_lengths() {
        for (number, expected) in [
            ("30", Some("30s")),
            ("0.5", Some("500ms")),
            ("6e2", Some("600s")),
            ("0", None),
        ] {
            assert_eq!(seconds(number).as_deref(), expected);
        }
    }
}
