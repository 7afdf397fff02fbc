use super::*;

/// A condition is refused with exactly this message.
#[track_caller]
fn refused(when: &str, message: &str) {
    let error = Rule::compile(spec(when)).expect_err(when);
    assert_eq!(error.to_string(), message, "{when}");
}

#[test]
fn names_that_are_not_known() {
    refused(
        "modle == 'a'",
        "unknown variable 'modle' at column 1, did you mean 'model'?",
    );
    refused(
        "model == 'budget' && budget > 1.0",
        "unknown variable 'budget' at column 22",
    );
    refused(
        "true || team == 'a'",
        "unknown variable 'team' at column 9, did you mean 'team_id'?",
    );
    refused(
        "'é' == tokens_user",
        "unknown variable 'tokens_user' at column 8, did you mean 'tokens_used'?",
    );
    refused(
        "complexity_tier == 'SIMPLE'",
        "'complexity_tier' cannot be used in a rule",
    );
    refused(
        "model.startswith('a')",
        "unknown function 'startswith' at column 7, did you mean 'startsWith'?",
    );
    refused("now() == 1", "unknown function 'now' at column 1");
    refused(
        "headers.exists(h, x == 'a')",
        "unknown variable 'x' at column 19",
    );
    refused("int == int", "unknown variable 'int' at column 1");
}

#[test]
fn types_that_do_not_fit() {
    refused("model == 1", "'==' does not accept (string, int)");
    refused("budget_used > '80'", "'>' does not accept (double, string)");
    refused("model", "the expression must return bool, not string");
    refused("budget_used", "the expression must return bool, not double");
    refused("headers", "the expression must return bool, not map");
    refused("[true]", "the expression must return bool, not list");
    refused("!model", "'!' does not accept (string)");
    refused("-model == 'a'", "'-' does not accept (string)");
    refused(
        "budget_used + 5 > 80",
        "'+' does not accept (double, int); write whole numbers as 5.0, or use double()",
    );
    refused("5.0 % 2.0 == 1.0", "'%' does not accept (double, double)");
    refused("model - 'a' == ''", "'-' does not accept (string, string)");
    refused("headers[1] == 'a'", "'[]' does not accept (map, int)");
    refused("model[0] == 'a'", "'[]' does not accept (string, int)");
    refused("headers == params", "'==' does not accept (map, map)");
    refused("[1] == [1]", "'==' does not accept (list, list)");
    refused("1 in ['a']", "'in' does not accept (int, list)");
    refused("'a' in model", "'in' does not accept (string, string)");
    refused("['a', 1][0] == 'a'", "'[…]' does not accept (string, int)");
    refused("true < false", "'<' does not accept (bool, bool)");
    refused(
        "model.contains(1)",
        "'contains' does not accept (string, int)",
    );
    refused(
        "contains(model, 'a')",
        "'contains' does not accept (string, string)",
    );
    refused("model.size(1) == 1", "'size' does not accept (string, int)");
    refused("size(1) == 1", "'size' does not accept (int)");
    refused("int(true) == 1", "'int' does not accept (bool)");
    refused("model.foo == 'a'", "'.foo' does not accept (string)");
    refused("has(model.foo)", "'.foo' does not accept (string)");
    refused("model.exists(x, true)", "'loop' does not accept (string)");
    refused(
        "headers.exists(x, x)",
        "'loop condition' does not accept (string)",
    );
    // Parts that evaluation might never reach.
    refused("true || model", "'||' does not accept (string)");
    refused("false && 1", "'&&' does not accept (int)");
    refused("true ? true : 1", "'?:' does not accept (bool, int)");
    refused("1 ? true : true", "'?:' does not accept (int)");
    refused("false && model > 1", "'>' does not accept (string, int)");
    refused(
        "false ? model == 1 : true",
        "'==' does not accept (string, int)",
    );
}

#[test]
fn parts_that_rules_do_not_have() {
    refused("{'a': 1}['a'] == 1", "a map cannot be used in a rule");
    refused("a.b{} == 1", "a message cannot be used in a rule");
    refused("model == null", "null cannot be used in a rule");
    refused("b'a' == b'a'", "a bytes literal cannot be used in a rule");
    refused("1u == 1u", "an unsigned number cannot be used in a rule");
    refused(
        "model.matches(provider)",
        "a pattern that is not a constant cannot be used in a rule",
    );
    refused(
        "headers.exists(model, true)",
        "a loop variable named like a request variable cannot be used in a rule",
    );
    refused(
        "headers['X-Region'] == 'a'",
        "header names must be lower-case: write 'x-region'",
    );
    refused(
        "'X-A' in headers",
        "header names must be lower-case: write 'x-a'",
    );
    refused(
        "has(headers.Accept)",
        "header names must be lower-case: write 'accept'",
    );
    refused(
        "model.matches('(')",
        "'(' is not a valid regular expression: unclosed group",
    );
    refused(
        "model.matches('[a-z]{1000}{1000}')",
        "'[a-z]{1000}{1000}' is not a valid regular expression: compiled regex exceeds size limit of 262144 bytes",
    );
}

#[test]
fn texts_that_cannot_be_parsed() {
    refused("", "the expression is empty");
    refused(" \n", "the expression is empty");
    refused(
        "model == 'a",
        "syntax error at column 10: unterminated string",
    );
    refused(
        "model == 'a\nb'",
        "syntax error at column 10: unterminated string",
    );
    refused(
        "model = 'a'",
        "syntax error at column 7: mismatched input '=' expecting end of text",
    );
    refused(
        "model == ",
        "syntax error at column 10: mismatched input 'end of text' expecting expression",
    );
    refused(
        "'été' == ",
        "syntax error at column 10: mismatched input 'end of text' expecting expression",
    );
    refused(
        "model ==\n(",
        "syntax error: mismatched input 'end of text' expecting expression",
    );
    refused(
        "has(model)",
        "syntax error at column 5: invalid argument to has() macro",
    );
    refused(
        "model.?a == 1",
        "syntax error at column 6: unsupported syntax '.?'",
    );
    refused(
        "// nothing",
        "syntax error at column 11: mismatched input 'end of text' expecting expression",
    );
}

#[test]
fn bounds_hold() {
    let fits = |when: &str| Rule::compile(spec(when)).is_ok();
    let long = |bytes: usize| format!("model == '{}'", "a".repeat(bytes - 11));
    assert!(fits(&long(4_096)));
    refused(&long(4_097), "the expression has 4097 bytes (at most 4096)");
    let list = format!("model in [{}'z']", "'a',".repeat(1_000));
    assert!(fits(&list));
    let many = |count| format!("true{}", " || model == 'a'".repeat(count));
    assert!(fits(&many(100)));
    refused(
        &many(101),
        "the expression has too many operators and brackets (at most 200)",
    );
    let nested = |depth| format!("{}1{} == '1'", "string(".repeat(depth), ")".repeat(depth));
    assert!(fits(&nested(24)));
    refused(
        &nested(25),
        "the expression has too many nested brackets (at most 24)",
    );
    let sum = |count| format!("1{} > 0", " + 1".repeat(count));
    assert!(fits(&sum(38)));
    refused(
        &sum(39),
        "the expression has too many nested operators (at most 40)",
    );
    let joined = |count| format!("model{} == ''", " + model".repeat(count));
    assert!(fits(&joined(16)));
    refused(
        &joined(17),
        "the expression has too many joined strings (at most 16)",
    );
    refused(
        "headers.exists(a, headers.exists(b, a == b))",
        "the expression has too many nested loops (at most 1)",
    );
}

/// Each `map` multiplies the work of the next one.
#[test]
fn chained_loops_cannot_grow_exponentially() {
    let message = "the expression has too many copies of a loop variable (at most 64)";
    let doubled = |count| format!("size([1]{}) == 1", ".map(x, [x, x])".repeat(count));
    holds(&doubled(6));
    holds(&format!("{0} && {0}", doubled(6)));
    refused(&doubled(7), message);
    let joined = format!("size(headers{}) > 0", ".map(x, x + x)".repeat(7));
    refused(&joined, message);
}

/// Expressions that deepen the parser's tree without exceeding the limit on
/// brackets.
#[test]
fn no_text_exhausts_the_stack() {
    let hide = |quote: &str, text: &str| format!("{quote}\n{text}");
    for chain in [
        "a.", "a[", "f(", ".f()", "!", "-", "a?", "1+", "a?a:", "{1:", "a{", "((", "[[",
    ] {
        let many = chain.repeat(4_000 / chain.len());
        for text in [
            many.clone(),
            format!("a{many}"),
            hide("'", &many),
            hide("'", &many) + "'",
            hide("// '", &many),
            hide("r'\\'", &many),
            hide("rb'\\'", &many),
            hide("'''", &many),
            hide("'\\\n'", &many),
        ] {
            let text: String = text.chars().take(4_000).collect();
            assert!(Rule::compile(spec(&text)).is_err(), "{text}");
        }
    }
}

#[test]
fn targets_have_a_form() {
    let message = |edit: fn(&mut RuleSpec)| {
        let mut spec = spec("true");
        edit(&mut spec);
        Rule::compile(spec).map_or_else(|error| error.to_string(), |_| String::new())
    };
    assert_eq!(message(|_| ()), "");
    assert_eq!(
        message(|spec| spec.targets.clear()),
        "a rule needs at least one target"
    );
    assert_eq!(
        message(|spec| spec.targets[0].credential = Some("main".into())),
        "a target with a credential must name its provider"
    );
    for fallback in ["gpt", "/gpt", "openai/", ""] {
        let mut spec = spec("true");
        spec.fallbacks = vec!["openai/org/gpt".into(), fallback.into()];
        let error = Rule::compile(spec).unwrap_err().to_string();
        assert_eq!(error, "a fallback must be provider/model");
    }
}
