//! The highest value of a parameter.
//!
//! Numbers have their usual order, and so have the words for reasoning effort. A value that cannot be
//! compared counts as too high, because a lenient provider may still understand it.

use serde_json::Value;

const EFFORTS: [&str; 7] = ["none", "minimal", "low", "medium", "high", "xhigh", "max"];

/// Returns true if a value can be the ceiling of the parameter with this common name.
pub(super) fn is_valid(name: Option<&str>, ceiling: &str) -> bool {
    match name {
        Some("reasoning_effort") => effort(ceiling).is_some(),
        Some("stop" | "parallel_tool_calls" | "service_tier") => false,
        _ => ceiling.parse::<f64>().is_ok(),
    }
}

/// Both arguments are JSON.
pub(super) fn is_within(value: &str, ceiling: &str) -> bool {
    match ceiling.parse::<f64>() {
        Ok(ceiling) => value
            .trim_matches('"')
            .parse()
            .is_ok_and(|value: f64| value <= ceiling),
        Err(_) => effort(value)
            .zip(effort(ceiling))
            .is_some_and(|(value, ceiling)| value <= ceiling),
    }
}

fn effort(json: &str) -> Option<usize> {
    let value: Value = serde_json::from_str(json).ok()?;
    let word = value.as_str()?;
    EFFORTS
        .iter()
        .position(|known| known.eq_ignore_ascii_case(word))
}
