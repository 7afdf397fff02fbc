use proptest::prelude::*;

use super::*;

static ALL: LazyLock<Detector> = LazyLock::new(|| {
    Detector::new(
        &Kind::ALL,
        &[
            ("ticket", r"\bT-\d+\b"),
            ("draft", r"(?s)<draft>.*?</draft>"),
        ],
    )
    .unwrap()
});

/// Texts, each with its values replaced by their kinds.
const FOUND: [(&str, &str); 18] = [
    ("key sk-proj-0123456789abcdefgh.", "key <secret>."),
    (
        "password = 'aB3dE6gH9jK2mN5pQ8sT1v'",
        "password = '<secret>'",
    ),
    (
        "-----BEGIN PRIVATE KEY-----\nMIIE\nvQ==\n-----END",
        "<secret>\n-----END",
    ),
    ("to jürgen.m@müller.de.", "to <email>."),
    ("请写信给ann@example.com谢谢", "请写信给<email>谢谢"),
    (
        r#"{"to":"x\nann\u0040example.com"}"#,
        r#"{"to":"x\n<email>"}"#,
    ),
    (r"\\u0061nn\\u0040example.com\\n", r"<email>\\n"),
    ("4111 1111 1111 1111 123", "<card> 123"),
    ("2027 4111-1111-1111-1111", "2027 <card>"),
    ("3782 822463 10005", "<card>"),
    ("DE89 3704 0044 0532 0130 00 is mine", "<iban> is mine"),
    ("NO9386011117947 gb82west12345698765432", "<iban> <iban>"),
    ("SSN 460-89-9847.", "SSN <ssn>."),
    ("from 203.0.113.7:443", "from <ip>:443"),
    ("[2001:db8::7]", "[<ip>]"),
    ("für T-42, not AT-42", "für <ticket>, not AT-42"),
    ("<draft>a\nann@example.com b</draft> c", "<draft> c"),
    ("Bearer sk-proj-0123456789abcdefgh", "Bearer <secret>"),
];

const HARMLESS: [&str; 11] = [
    "4111 1111 1111 1112",
    "0.4111111111111111",
    "1798761600008",
    "DE88 3704 0044 0532 0130 00",
    "000-12-3456",
    "127.0.0.1 255.255.255.0 1.3.6.1.4.1 999.1.1.1",
    "12:30:45 a::b::c aa:bb:cc:dd:ee:ff",
    "git@github.com:a/b icon@2x.png",
    "+@pytest.fixture",
    "api_key = self.configuration.api_key",
    "pk_order_line_identifier task-0123456789abcdefgh",
];

fn whole(text: &str) -> Vec<Finding> {
    ALL.scan(text, &mut Cursor::default(), true)
}

#[test]
fn values_are_found_and_look_alikes_are_not() {
    for (text, expected) in FOUND.into_iter().chain(HARMLESS.map(|it| (it, it))) {
        let mut masked = text.to_owned();
        for finding in whole(text).into_iter().rev() {
            masked.replace_range(finding.range, &format!("<{}>", finding.kind));
        }
        assert_eq!(masked, expected);
    }
}

#[test]
fn a_placeholder_depends_only_on_the_value_and_the_key() {
    let of = |text, key: &[u8]| whole(text)[0].placeholder(&hmac::Key::new(hmac::HMAC_SHA256, key));
    let placeholder = of("a@example.com", b"one");
    assert_eq!(placeholder, of(r"to a\u0040example.com", b"one"));
    assert_ne!(placeholder, of("b@example.com", b"one"));
    assert_ne!(placeholder, of("a@example.com", b"two"));
    assert_eq!(whole(&placeholder), []);
}

#[test]
fn a_label_at_the_end_of_a_value_is_found() {
    let secret = "aB3dE6gH9jK2mN5pQ8sT1v";
    for value in [
        "self.configuration.password",
        "self.settings2.subscription_key",
    ] {
        let text = format!("api_key = {value} = '{secret}'");
        assert_eq!(whole(&text).pop().unwrap().value, secret, "{text}");
    }
}

#[test]
fn only_the_last_word_of_prose_waits() {
    let mut cursor = Cursor::default();
    ALL.scan("Die größte Stadt ist Ber", &mut cursor, false);
    assert_eq!(cursor.offset, "Die größte Stadt ist ".len());
}

#[test]
fn a_bad_pattern_is_named() {
    for pattern in ["(", "a*"] {
        assert!(
            Detector::new(&[], &[("mine", pattern)])
                .unwrap_err()
                .to_string()
                .contains("'mine'")
        );
    }
}

static UNFILTERED: LazyLock<Detector> = LazyLock::new(|| Detector {
    patterns: Vec::from_iter(ALL.patterns.iter().map(|it| Pattern {
        prefilter: None,
        ..it.clone()
    })),
    prefixes: ALL.prefixes.clone(),
    caches: Pool::new(|| None),
});

proptest! {
    #[test]
    fn the_result_does_not_depend_on_splits_or_prefilters(
        parts in prop::collection::vec((0..FOUND.len() + HARMLESS.len(), "[ .\\\\\n1aäu-]{0,3}"), 1..5),
        steps in prop::collection::vec(1..9_usize, 1..6),
    ) {
        let samples = [&FOUND.map(|it| it.0)[..], &HARMLESS].concat();
        let text: String = parts.iter().flat_map(|(index, glue)| [samples[*index], glue]).collect();
        let (mut cursor, mut found, mut end) = (Cursor::default(), Vec::new(), 0);
        for step in steps.iter().cycle() {
            end += step;
            found.extend(ALL.scan(&text[..text.floor_char_boundary(end)], &mut cursor, end > text.len()));
            if end > text.len() {
                break;
            }
        }
        prop_assert_eq!(&found, &whole(&text), "{}", text);
        prop_assert_eq!(found, UNFILTERED.scan(&text, &mut Cursor::default(), true), "{}", text);
    }
}
