//! Patterns of names, in which `*` stands for any text, and the release dates in names of models.

/// Returns true if `pattern` covers `name`.
#[must_use]
pub fn name_matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(mut name) = name.strip_prefix(start) else {
        return false;
    };
    let mut parts = rest.split('*').peekable();
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return name.ends_with(part);
        }
        let Some(at) = name.find(part) else {
            return false;
        };
        name = &name[at + part.len()..];
    }
    true
}

/// Removes `-20260401`, `-2026-04-01`, `@20260401` or `-latest` from the end of a name.
#[must_use]
pub fn undated(name: &str) -> &str {
    if let Some(name) = name.strip_suffix("-latest") {
        return name;
    }
    let is_date = |text: &str| text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((start, date)) = name.rsplit_once(['-', '@'])
        && is_date(date)
    {
        return start;
    }
    let Some((start, date)) = name
        .len()
        .checked_sub(11)
        .and_then(|at| name.split_at_checked(at))
    else {
        return name;
    };
    match date.strip_prefix('-').map(|date| date.replace('-', "")) {
        Some(digits) if is_date(&digits) && !start.is_empty() => start,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::name_matches;

    #[test]
    fn patterns() {
        for (pattern, name, matches) in [
            ("read", "read", true),
            ("read", "read_file", false),
            ("*", "", true),
            ("read*", "read", true),
            ("*file", "read_file", true),
            ("r*_f*e", "read_file", true),
            ("r*x*e", "read_file", false),
            ("a*a", "a", false),
            ("*", "a/b", true),
            ("claude-*", "claude-opus-5", true),
            ("claude-*", "claude", false),
            ("*-mini", "gpt-5-mini", true),
            ("*-mini", "gpt-5-mini-2", false),
            ("gpt-*-mini", "gpt-mini", false),
            ("gpt-*-mini", "gpt-5-mini", true),
            ("a*b*c", "axbbyc", true),
            ("a*b*c", "acb", false),
            ("a*b*b", "ab", false),
        ] {
            assert_eq!(name_matches(pattern, name), matches, "{pattern} {name}");
        }
    }
}
