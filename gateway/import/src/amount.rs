//! Prices, weights and durations. Numbers are kept as text, because floats would
//! lose digits.

use policy::PerMillion;

/// Converts seconds (`30`, `0.5`, `600.0`) to a duration.
pub(crate) fn seconds(number: &str) -> Option<String> {
    let millis: u64 = shifted(number, 3)?.parse().ok()?;
    match millis {
        0 => None,
        _ if millis.is_multiple_of(1_000) => Some(format!("{}s", millis / 1_000)),
        _ => Some(format!("{millis}ms")),
    }
}

/// Converts US dollars per token to US dollars per million tokens; `None` if the
/// text is not an amount or has more decimals than Tyr stores.
pub(crate) fn per_million(per_token: &str) -> Option<String> {
    let price = shifted(per_token, 6)?;
    PerMillion::from_decimal(&price).ok()?;
    Some(price)
}

/// Converts US dollars per unit to US dollars per thousand units.
pub(crate) fn per_thousand(each: &str) -> Option<String> {
    let price = shifted(each, 3)?;
    PerMillion::from_decimal(&price).ok()?;
    Some(price)
}

/// Parses a whole number: `100`, `1e3`, `60.0`.
pub(crate) fn whole(number: &str) -> Option<u64> {
    shifted(number, 0)?.parse().ok()
}

/// Decimals of an amount of US dollars.
const DOLLAR_DECIMALS: usize = 9;

/// Converts an amount of US dollars to plain decimals, truncated to what Tyr stores.
pub(crate) fn dollars(number: &str) -> Option<String> {
    let amount = shifted(number, 0)?;
    let Some((whole, part)) = amount.split_once('.') else {
        return Some(amount);
    };
    let part: String = part.chars().take(DOLLAR_DECIMALS).collect();
    let rounded = format!("{whole}.{part}");
    match is_zero(&rounded) {
        // A small amount is rounded up, because a budget cannot be zero.
        true => Some(format!("0.{}1", "0".repeat(DOLLAR_DECIMALS - 1))),
        false => Some(rounded),
    }
}

/// Returns true if the text is a non-negative number.
pub(crate) fn is_amount(number: &str) -> bool {
    shifted(number, 0).is_some()
}

/// Returns true if a number is zero.
pub(crate) fn is_zero(number: &str) -> bool {
    shifted(number, 0).as_deref() == Some("0")
}

/// Multiplies a non-negative number by ten to the power of `by`.
fn shifted(number: &str, by: i32) -> Option<String> {
    let number = number.trim();
    let number = number.strip_prefix('+').unwrap_or(number);
    let (mantissa, exponent) = match number.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (number, 0),
    };
    let (whole, part) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{part}");
    let plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    if digits.is_empty() || !plain || !(-400..=400).contains(&exponent) {
        return None;
    }
    // Position of the decimal point in `digits`.
    let point = i64::try_from(whole.len()).ok()? + i64::from(exponent) + i64::from(by);
    let (whole, part) = match usize::try_from(point) {
        Ok(point) if point >= digits.len() => (
            format!("{digits}{}", "0".repeat(point - digits.len())),
            "".to_owned(),
        ),
        Ok(point) => (digits[..point].to_owned(), digits[point..].to_owned()),
        Err(_) => {
            let zeros = usize::try_from(-point).ok()?;
            (String::new(), format!("{}{digits}", "0".repeat(zeros)))
        }
    };
    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    match part.trim_end_matches('0') {
        "" => Some(whole.to_owned()),
        part => Some(format!("{whole}.{part}")),
    }
}

/// Decimals of a weight that are significant.
const SHARE_DECIMALS: i32 = 6;

/// Largest weight in the result.
const LARGEST_SHARE: u64 = 1_000_000;

/// Converts weights to whole numbers in the same proportion. A text that is not a
/// number counts as 1.
pub(crate) fn shares(numbers: &[String]) -> Vec<u64> {
    let whole = |number: &String| {
        let text = shifted(number, SHARE_DECIMALS)?;
        text.split('.').next()?.parse::<u64>().ok()
    };
    let one = 10_u64.pow(SHARE_DECIMALS.unsigned_abs());
    let scaled: Vec<u64> = numbers.iter().map(|n| whole(n).unwrap_or(one)).collect();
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
