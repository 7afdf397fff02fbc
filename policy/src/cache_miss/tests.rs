use proptest::prelude::*;

use super::*;

/// Turn `number` of an undisturbed conversation. Each turn adds 10,000 tokens after ten seconds.
fn turn(number: u16) -> Turn<'static> {
    let prompt = PromptDigests {
        head: number.into(),
        tail: number,
        previous_head: number.saturating_sub(1).into(),
        previous_tail: number.wrapping_sub(1),
        head_messages: (2 * number).saturating_sub(1),
        messages: 2 * number + 1,
        has_tools: true,
        ..PromptDigests::default()
    };
    let read = 10_000 * u64::from(number);
    Turn {
        session: "task",
        sender: [None; 2],
        started_at: Timestamp(read),
        tokens: read + 10_000,
        read,
        written: 10_000,
        facts: CacheFacts {
            prompt: Some(prompt),
            saving_per_thousand: 4_800_000,
            is_reported: true,
            reports_writes: true,
            ..CacheFacts::default()
        },
    }
}

/// The same turn without any token from the cache.
fn lost(number: u16) -> Turn<'static> {
    let turn = turn(number);
    Turn {
        read: 0,
        written: turn.tokens,
        ..turn
    }
}

type Change = fn(&mut Turn<'static>);

fn with(mut turn: Turn<'static>, change: Change) -> Turn<'static> {
    change(&mut turn);
    turn
}

fn prompt<'a>(turn: &'a mut Turn<'_>) -> &'a mut PromptDigests {
    turn.facts.prompt.as_mut().unwrap()
}

fn misses(turns: &[Turn<'_>]) -> Vec<(&'static str, u64)> {
    let misses = judge_turns(turns, 100).into_iter().filter_map(|it| it.miss);
    misses.map(|it| (it.cause.as_str(), it.tokens)).collect()
}

#[test]
fn the_first_difference_is_the_cause() {
    let changes: [(&str, Change); 6] = [
        ("idle", |it| it.started_at.0 += 300_000),
        ("history", |it| prompt(it).previous_head = 99),
        ("system", |it| prompt(it).system = 1),
        ("tools", |it| prompt(it).tools = 1),
        ("account", |it| it.facts.account = 1),
        ("model", |it| it.facts.model = 1),
    ];
    let (mut lost, mut served) = (lost(2), turn(2));
    assert_eq!(misses(&[turn(0), turn(1), lost]), [("provider", 20_000)]);
    for (cause, change) in changes {
        (lost, served) = (with(lost, change), with(served, change));
        assert_eq!(misses(&[turn(0), turn(1), lost]), [(cause, 20_000)]);
        assert_eq!(misses(&[turn(0), turn(1), served]), [], "{cause}");
    }
    let miss = judge_turns(&[turn(0), turn(1), lost], 100)[2].miss.unwrap();
    assert_eq!((miss.cost, miss.predecessor), (NanoUsd(96_000_000), 1));
}

#[test]
fn what_cannot_be_compared_has_an_unknown_cause() {
    let changes: [Change; 3] = [
        |it| (prompt(it).secret, prompt(it).tools) = (1, 1),
        |it| it.facts.prompt = None,
        |it| it.written = 0,
    ];
    for change in changes {
        let turns = [turn(0), turn(1), with(lost(2), change)];
        assert_eq!(misses(&turns), [("unknown", 20_000)]);
    }
    assert_eq!(misses(&[turn(0), turn(1), lost(3)]), [("unknown", 20_000)]);
}

#[test]
fn only_what_was_cached_can_be_missed() {
    assert_eq!(misses(&[turn(0), turn(1), lost(0)]), [], "a first turn");
    let unmarked = |number| with(lost(number), |it| it.written = 0);
    assert_eq!(misses(&[unmarked(0), unmarked(1), lost(2)]), []);
    assert_eq!(misses(&[turn(0), with(turn(1), |it| it.read -= 1_023)]), []);
    let automatic = with(unmarked(0), |it| it.facts.reports_writes = false);
    assert_eq!(misses(&[automatic, lost(1)]), [("provider", 10_000)]);
}

#[test]
fn an_estimated_turn_is_no_miss_and_keeps_the_cache() {
    let cancelled = with(lost(1), |it| it.facts.is_reported = false);
    assert_eq!(
        misses(&[turn(0), cancelled, lost(2)]),
        [("provider", 10_000)]
    );
}

#[test]
fn a_longer_lifetime_lasts_until_a_turn_states_another() {
    let hour = with(turn(0), |it| it.facts.lifetime_minutes = 60);
    for (minutes, cause) in [(59, "provider"), (61, "idle")] {
        let mut later = lost(2);
        later.started_at.0 += minutes * 60_000;
        assert_eq!(misses(&[hour, turn(1), later]), [(cause, 20_000)]);
    }
}

#[test]
fn a_changed_tail_explains_only_its_own_loss() {
    let edited = |turn| with(turn, |it| prompt(it).previous_tail = 99);
    let partly = with(turn(2), |it| it.read = 10_000);
    assert_eq!(
        misses(&[turn(0), turn(1), edited(partly)]),
        [("history", 10_000)]
    );
    assert_eq!(
        misses(&[turn(0), turn(1), edited(lost(2))]),
        [("provider", 20_000)]
    );
}

#[test]
fn side_calls_and_subagents_do_not_hide_the_predecessor() {
    let title = with(turn(0), |it| {
        (it.facts.model, it.tokens, it.written) = (7, 2_000, 2_000);
        prompt(it).has_tools = false;
    });
    let subagent = with(turn(0), |it| {
        (it.sender[0], prompt(it).tail) = (Some("a"), 50)
    });
    let edited = with(lost(1), |it| prompt(it).previous_tail = 99);
    assert_eq!(
        misses(&[turn(0), title, subagent, lost(1)]),
        [("provider", 10_000)]
    );
    assert_eq!(
        misses(&[turn(0), title, subagent, edited]),
        [("history", 10_000)]
    );
    assert_eq!(misses(&[title, subagent, edited]), []);
}

#[test]
fn a_fork_inherits_the_cache_of_its_parent() {
    let fork = |turn| with(turn, |it| it.sender[0] = Some("fork"));
    assert_eq!(misses(&[turn(0), turn(1), fork(turn(2))]), []);
    assert_eq!(
        misses(&[turn(0), turn(1), fork(lost(2))]),
        [("provider", 20_000)]
    );
    let filtered = with(fork(turn(2)), |it| {
        (it.read, prompt(it).previous_tail) = (10_000, 99)
    });
    assert_eq!(misses(&[turn(0), turn(1), filtered]), []);
}

#[test]
fn questions_after_the_same_examples_share_only_these() {
    let first = with(lost(3), |it| prompt(it).tail = 50);
    let second = with(turn(3), |it| prompt(it).tail = 51);
    assert_eq!(misses(&[first, second, turn(3)]), []);
    assert_eq!(misses(&[first, second, lost(3)]), [("provider", 30_000)]);
}

#[test]
fn a_verdict_is_open_only_without_the_predecessor() {
    let verdicts = judge_turns(&[turn(1), turn(2), turn(4), turn(0)], 100);
    let is_final = Vec::from_iter(verdicts.iter().map(|it| it.is_final));
    assert_eq!(is_final, [false, true, false, true]);
}

#[test]
fn only_a_fork_continues_a_turn_of_another_session() {
    let elsewhere = |turn| with(turn, |it| (it.session, it.facts.account) = ("fork", 1));
    assert_eq!(
        misses(&[turn(1), elsewhere(lost(2))]),
        [("account", 20_000)]
    );
    assert_eq!(misses(&[turn(1), elsewhere(lost(1))]), []);
    assert_eq!(misses(&[turn(1), elsewhere(lost(5))]), []);
}

#[test]
fn an_unrelated_conversation_of_the_session_is_no_miss() {
    let shortened = with(lost(1), |it| {
        (prompt(it).head, prompt(it).previous_head) = (98, 99)
    });
    assert_eq!(misses(&[turn(2), shortened]), [("history", 20_000)]);
    assert_eq!(
        misses(&[turn(2), with(shortened, |it| prompt(it).system = 1)]),
        []
    );
}

#[test]
fn a_model_without_a_cache_has_no_misses() {
    let free = with(lost(2), |it| {
        (
            it.facts.saving_per_thousand,
            it.written,
            it.facts.reports_writes,
        ) = (0, 0, false)
    });
    assert_eq!(misses(&[turn(1), free]), [("provider", 20_000)]);
    assert_eq!(misses(&[turn(1), with(free, |it| it.facts.model = 1)]), []);
}

proptest! {
    #[test]
    fn facts_survive_their_stored_form(mut bytes in prop::collection::vec(any::<u8>(), 33)) {
        bytes[0] = bytes[0] & 0xf | 1;
        let facts = CacheFacts::from_bytes(&bytes).unwrap();
        prop_assert_eq!(&facts.to_bytes(), &bytes);
        prop_assert_eq!(CacheFacts::from_bytes(&bytes[..32]), None);
        let unseen = CacheFacts { prompt: None, ..facts };
        prop_assert_eq!(CacheFacts::from_bytes(&unseen.to_bytes()), Some(unseen));
    }
}
