//! Values, look-alikes, and the independence of splits.

mod corpus;

use proptest::prelude::*;

use super::*;

const OWN: [(&str, &str); 2] = [
    ("ticket", r"(?x) \bT-\d+\b # a comment"),
    ("draft", r"(?s)<draft>.*?</draft>"),
];

static ALL: LazyLock<Detector> = LazyLock::new(|| Detector::new(&Kind::ALL, &OWN).unwrap());

/// Texts, each with its values replaced by their kinds.
const FOUND: &[(&str, &str)] = &[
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
    (
        "redis://:p@ss1word@db.example.com/0",
        "redis://:<secret>@db.example.com/0",
    ),
    (
        "?password=Autumn2026&ssl=true",
        "?password=<secret>&ssl=true",
    ),
    (
        "<password>Autumn2026</password>",
        "<password><secret></password>",
    ),
    ("DB_PASSWORD=correct-horse-battery", "DB_PASSWORD=<secret>"),
    (
        "1: -----BEGIN PRIVATE KEY-----\n2: MIIE\n3: -----END PRIVATE KEY-----\n4: x",
        "1: <secret>\n4: x",
    ),
    ("?to=ann%40example.com&x", "?to=<email>&x"),
    ("4111\u{a0}1111\u{a0}1111\u{a0}1111", "<card>"),
    ("17,4111111111111111,12/27", "17,<card>,12/27"),
    ("+49 (0)30 901820, +14155552671", "<phone>, <phone>"),
    ("(415) 555-2671 or (415-555-2671)", "<phone> or (<phone>)"),
    ("2026-01-15 415.555.2671", "2026-01-15 <phone>"),
    ("020 7946 0958", "<phone>"),
    (
        "\"phoneNumber\": \"4155552671\"",
        "\"phoneNumber\": \"<phone>\"",
    ),
    ("call me on 9472 7916?", "call me on <phone>?"),
];

const HARMLESS: &[&str] = &[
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
    "Login(client_secret=settings.OAUTH2_CLIENT_SECRET)",
    "password = form.new_password1.data",
    "secret: Uint8Array, const SECRET: u32 = 0x4000000D; DynKey::VAesClMulAvx2(c)",
    "#define PKCS12_key_gen PKCS12_key_gen_utf8",
    "password = b64decode(row[1])",
    "const STORAGE_KEY = \"sidebar-preferences-v2\";",
    "pk_invoice_lines_2026_q1 sk_X509_NAME_ENTRY_num ASIA_PACIFIC_SINGAPORE",
    "OPENAI_API_KEY=sk-xxxxxxxxxxxxxxxxxxxxxxxx",
    "DB_PASSWORD=${POSTGRES_PASSWORD_2} PASSWORD_FILE=/run/secrets/db1",
    "password: '[SECRET_5f0c21aa5f0c21aa]' token=[EMAIL_5f0c21aa5f0c21aa]",
    "postgres://user:password@db.example.com http://host:8080/a1@b",
    "next_page_token: aB3dE6gH9jK2mN5pQ8sT1v",
    "if line == \"-----BEGIN PRIVATE KEY-----\" { read(\"-----END PRIVATE KEY-----\") }",
    "version = \"2.7.2.2\"\nopencv==4.8.0.76 Chrome/120.0.0.0",
    "+2026-01-15 10:00 +0.123456789 +2147483647 128 256 1024",
];

fn whole(text: &str) -> Vec<Finding> {
    ALL.scan(text, &mut Cursor::default(), true)
}

#[test]
fn values_are_found_and_look_alikes_are_not() {
    for (text, expected) in FOUND
        .iter()
        .copied()
        .chain(HARMLESS.iter().map(|text| (*text, *text)))
    {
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

#[test]
fn only_whole_values_are_allowed() {
    let mut detector = Detector::new(&Kind::ALL, &[]).unwrap();
    for entry in [r".*@example\.org", "a+b@example.com", "+49 30 901820"] {
        detector.allow(entry).unwrap();
    }
    let text = "a@example.org, a+b@example.com, +49 30 901820, a@example.org.uk";
    let found = detector.scan(text, &mut Cursor::default(), true);
    assert_eq!(
        Vec::from_iter(found.into_iter().map(|finding| &text[finding.range])),
        ["a@example.org.uk"]
    );
    assert!(detector.allow("a)|(b").is_err());
}

#[test]
fn the_name_of_a_field_is_a_label() {
    for (name, value) in [("dbPassword", "Autumn2026"), ("phone", "4155552671")] {
        assert_eq!(whole(value), []);
        assert_eq!(
            ALL.scan(value, &mut Cursor::of_field(name), true)[0].range,
            0..value.len()
        );
    }
}

static UNFILTERED: LazyLock<Detector> = LazyLock::new(|| {
    let mut patterns = patterns(&Kind::ALL, &OWN).unwrap();
    for pattern in &mut patterns {
        pattern.prefilter = None;
    }
    Detector::with_patterns(patterns).unwrap()
});

/// Samples and their fragments, joined by characters that can change their meaning.
fn texts() -> impl Strategy<Value = String> {
    let short = FOUND
        .iter()
        .map(|(text, _)| text)
        .chain(HARMLESS)
        .map(ToString::to_string);
    let notations = corpus::samples(corpus::TUNING, 1)
        .into_iter()
        .map(|sample| sample.text);
    let sample = prop_oneof![
        prop::sample::select(Vec::from_iter(short)),
        prop::sample::select(Vec::from_iter(notations)),
    ];
    let cut = || prop_oneof![Just(0), 0..24_usize];
    let part = (sample, cut(), cut(), "[ .\\\\\n1aäu\"=:@(+-]{0,3}").prop_map(
        |(sample, head, tail, glue)| {
            let sample = &sample[sample.floor_char_boundary(head)..];
            sample[..sample.floor_char_boundary(sample.len().saturating_sub(tail))].to_owned()
                + &glue
        },
    );
    prop::collection::vec(part, 1..5).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn the_result_does_not_depend_on_splits_or_prefilters(
        text in texts(),
        field in prop::sample::select(&["text", "password", "phone"][..]),
        steps in prop::collection::vec(1..9_usize, 1..6),
    ) {
        let mut cursor = Cursor::of_field(field);
        let mut found = Vec::new();
        let mut end = 0;
        for step in steps.iter().cycle() {
            end += step;
            found.extend(ALL.scan(&text[..text.floor_char_boundary(end)], &mut cursor, end > text.len()));
            if end > text.len() {
                break;
            }
        }
        prop_assert_eq!(&found, &ALL.scan(&text, &mut Cursor::of_field(field), true), "split");
        prop_assert_eq!(found, UNFILTERED.scan(&text, &mut Cursor::of_field(field), true), "unfiltered");
    }
}
