//! Converts US dollars per token, as in price lists, to [`PerMillion`].

use policy::PerMillion;
use rust_decimal::Decimal;

/// One dollar per token is 10^15 nano-dollars per million tokens.
const UNITS_PER_DOLLAR: u64 = 10_u64.pow(15);

/// Parses `1.5e-07` exactly, without a float. Fractions of a nano-dollar per million
/// tokens are rounded up, so that no price is too low. `None` if the text is negative,
/// not a number, or has a magnitude that no price has.
pub(super) fn per_token(text: &str) -> Option<PerMillion> {
    let dollars = text.trim().parse().ok().filter(Decimal::is_sign_positive)?;
    let units = dollars.checked_mul(UNITS_PER_DOLLAR.into())?.ceil();
    u64::try_from(units).ok().map(PerMillion)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_read_exactly() {
        for (text, expected) in [
            ("1.5e-07", Some(150_000_000)),
            ("6e-07", Some(600_000_000)),
            ("0.00000015", Some(150_000_000)),
            ("0.0000025", Some(2_500_000_000)),
            ("3e-6", Some(3_000_000_000)),
            ("1E-5", Some(10_000_000_000)),
            ("0.0", Some(0)),
            ("0", Some(0)),
            ("1e-15", Some(1)),
            // Float artifacts in published lists are rounded up.
            ("1.0000000000000001e-07", Some(100_000_001)),
            ("9.999999999999999e-08", Some(100_000_000)),
            ("1e-16", Some(1)),
            ("1e-28", Some(1)),
            ("1e-200", None),
            ("1e+0", Some(1_000_000_000_000_000)),
            ("18446.744073709551615", Some(u64::MAX)),
            ("18446.744073709551616", None),
            ("1e9", None),
            ("1e99", None),
            ("1e99999999999", None),
            ("-1e-07", None),
            ("", None),
            (".", None),
            ("e-07", None),
            ("1.2.3", None),
            ("NaN", None),
            ("0x10", None),
            ("1111111111111111111111111111111111111", None),
        ] {
            assert_eq!(per_token(text), expected.map(PerMillion), "{text}");
        }
    }
}
