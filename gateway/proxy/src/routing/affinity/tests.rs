use super::*;

fn of(body: &str, session: Option<&str>) -> u64 {
    let session = session.map(|session| session.parse().expect("a value"));
    conversation(
        body.as_bytes(),
        &JsonIndex::new(body.as_bytes()).unwrap(),
        session.as_ref(),
    )
    .expect("an object")
}

#[test]
fn jobs_and_repeated_requests_are_no_conversations() {
    let rates = ConversationRates::default();
    let classify = |body: &str, second: u64| {
        let index = JsonIndex::new(body.as_bytes()).unwrap();
        let (body, now) = (index.root(body.as_bytes())?, Timestamp(second * 1_000));
        let found = rates.classify(body, PromptChain::new(body).as_ref(), None, None, now);
        found.map(|it| it.hash)
    };
    let first = r#"{"messages":[{"role":"user","content":"a"}]}"#;
    let later = r#"{"messages":[{"role":"user","content":"a"},{"role":"assistant"}]}"#;
    let hash = Some(of(first, None));
    assert_eq!([classify(first, 0), classify(first, 600)], [hash, None]);
    assert!((0..200).all(|turn| classify(later, 1_000 + 3 * turn) == hash));
    let of_job = (0..100).filter_map(|_| classify(later, 3_000));
    assert_eq!(of_job.count(), 30);
    assert_eq!(classify(later, 3_090), hash);
    // Conversations that share a busy key keep their own places.
    let keyed = |number| format!(r#"{{"prompt_cache_key":"job","input":"{number}"}}"#);
    let hashes = (0..100).filter_map(|number| classify(&keyed(number), 0));
    assert_eq!(std::collections::BTreeSet::from_iter(hashes).len(), 1 + 70);
}

#[test]
fn each_subagent_has_its_own_rate() {
    let (rates, session) = (ConversationRates::default(), HeaderValue::from_static("s"));
    let body = gateway_protocol::json_index::unindexed(b"{}");
    let classify = |turn: u16| {
        let agent = HeaderValue::from(turn % 5);
        rates.classify(body, None, Some(&session), Some(&agent), Timestamp(0))
    };
    assert_eq!((0..200).filter_map(classify).count(), 5 * 30);
}

#[test]
fn later_turns_belong_to_the_same_conversation() {
    for (first, next, other) in [
        (
            r#"{"messages":[{"role":"system","content":"s"},{"role":"user","content":"a"}]}"#,
            r#"{"messages":[{"role":"system","content":"s"},{"role":"user","content":"a"},
                {"role":"assistant","content":"b"},{"role":"user","content":"c"}],"n":1}"#,
            r#"{"messages":[{"role":"system","content":"s"},{"role":"user","content":"b"}]}"#,
        ),
        (
            r#"{"system":"s","messages":[{"role":"user","content":"a"}]}"#,
            r#"{"max_tokens":1,"system":"s","messages":[{"role":"user","content":"a"},{}]}"#,
            r#"{"system":"t","messages":[{"role":"user","content":"a"}]}"#,
        ),
        (
            r#"{"instructions":"s","input":[{"role":"user","content":"a"}]}"#,
            r#"{"instructions":"s","input":[{"role":"user","content":"a"},{"type":"x"}]}"#,
            r#"{"instructions":"s","input":"a"}"#,
        ),
        (
            r#"{"contents":[{"role":"user","parts":[{"text":"a"}]}]}"#,
            r#"{"contents":[{"role":"user","parts":[{"text":"a"}]},{"role":"model"}]}"#,
            r#"{"contents":[{"role":"user","parts":[{"text":"b"}]}]}"#,
        ),
    ] {
        assert_eq!(of(first, None), of(next, None), "{first}");
        assert_ne!(of(first, None), of(other, None), "{first}");
        assert_eq!(of(first, Some("one")), of(other, Some("one")), "{first}");
        assert_ne!(of(first, Some("one")), of(first, Some("two")), "{first}");
    }
    let keyed = r#"{"prompt_cache_key":"k","input":"a"}"#;
    let same = r#"{"input":"b","prompt_cache_key":"k"}"#;
    assert_eq!(of(keyed, Some("one")), of(same, Some("two")));
    for nothing in [r#"{"model":"m"}"#, r#"{"messages":[],"input":""}"#] {
        assert_eq!(
            conversation(
                nothing.as_bytes(),
                &JsonIndex::new(nothing.as_bytes()).unwrap(),
                None
            ),
            None
        );
    }
}
