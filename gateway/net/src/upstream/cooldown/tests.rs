//! Tests of `cooldown`.

use super::*;

const KEY: u64 = 7;
const OTHER: u64 = 8;

fn cause(credential: Option<u64>, model: Option<&str>, reason: CooldownReason) -> CooldownCause {
    CooldownCause {
        credential,
        model: model.map(Arc::from),
        reason,
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_limited_credential_pauses_for_its_model_as_long_as_the_provider_asks() {
    let (cooldowns, now) = (Cooldowns::default(), Instant::now());
    let limited = cause(Some(KEY), Some("m"), CooldownReason::RateLimited);
    let began = now - seconds(1);
    cooldowns.begin(limited.clone(), Some(seconds(20)), began, now);
    // Responses to requests in flight change nothing.
    let soon = now + Duration::from_millis(100);
    cooldowns.begin(limited.clone(), Some(seconds(20)), began, soon);
    cooldowns.begin(limited, Some(seconds(3)), began, soon);
    let paused = Availability::Paused(now + seconds(20));
    for (credential, model, after, expected) in [
        (KEY, "m", 0, paused),
        (KEY, "m", 19, paused),
        (KEY, "m", 20, Availability::Available),
        (KEY, "n", 0, Availability::Available),
        (OTHER, "m", 0, Availability::Available),
    ] {
        let found = cooldowns.availability(credential, model, now + seconds(after));
        assert_eq!(found, expected, "{credential} {model} after {after} s");
    }
    assert!(cooldowns.admits(now), "the provider itself is available");
}

#[test]
fn a_credential_without_a_requested_pause_is_the_last_resort() {
    let (cooldowns, now) = (Cooldowns::default(), Instant::now());
    let refused = cause(Some(KEY), None, CooldownReason::CredentialRefused);
    cooldowns.begin(refused, None, now, now);
    assert_eq!(
        cooldowns.availability(KEY, "any", now + seconds(59)),
        Availability::Unlikely
    );
    cooldowns.succeeded(KEY, "any", now - seconds(1));
    assert_eq!(
        cooldowns.availability(KEY, "any", now),
        Availability::Unlikely,
        "a request from before shows nothing"
    );
    cooldowns.succeeded(KEY, "any", now + seconds(1));
    assert_eq!(
        cooldowns.availability(KEY, "any", now + seconds(1)),
        Availability::Available
    );
}

#[test]
fn a_longer_pause_replaces_a_shorter_one_and_never_exceeds_the_maximum() {
    let (cooldowns, now) = (Cooldowns::default(), Instant::now());
    let limited = cause(Some(KEY), None, CooldownReason::RateLimited);
    let began = now - seconds(1);
    for asked in [5, 86_400, 5] {
        cooldowns.begin(limited.clone(), Some(seconds(asked)), began, now);
    }
    assert_eq!(
        cooldowns.availability(KEY, "m", now),
        Availability::Paused(now + LONGEST)
    );
}

#[test]
fn one_request_finds_out_if_a_silent_provider_responds_again() {
    let (cooldowns, start) = (Cooldowns::default(), Instant::now());
    let mut now = start;
    for _ in 1..SILENT_ATTEMPTS {
        cooldowns.silent(start, now, SILENT_LONGEST);
        assert!(cooldowns.admits(now));
    }
    cooldowns.silent(start, now, SILENT_LONGEST);
    assert!(!cooldowns.admits(now), "three in a row");
    for length in [2, 4, 8, 16, 30, 30] {
        // Requests that were sent before add nothing.
        cooldowns.silent(start - seconds(1), now, SILENT_LONGEST);
        let end = now + seconds(length);
        assert!(
            !cooldowns.admits(end - Duration::from_millis(1)),
            "{length}"
        );
        assert!(cooldowns.admits(end), "{length}: the probe");
        assert!(!cooldowns.admits(end), "{length}: the others");
        now = end + seconds(1);
        cooldowns.silent(end, now, SILENT_LONGEST);
    }
    assert!(cooldowns.admits(now + seconds(30)));
    cooldowns.responded(now + seconds(30));
    assert!(cooldowns.admits(now + seconds(30)) && cooldowns.admits(now + seconds(30)));
}

#[test]
fn a_response_between_two_failures_starts_the_count_again() {
    let (cooldowns, now) = (Cooldowns::default(), Instant::now());
    for _ in 0..10 {
        cooldowns.silent(now, now, SILENT_LONGEST);
        cooldowns.silent(now, now, SILENT_LONGEST);
        cooldowns.responded(now);
    }
    assert!(cooldowns.admits(now));
}

#[test]
fn the_number_of_cooldowns_is_bounded() {
    let (cooldowns, now) = (Cooldowns::default(), Instant::now());
    for model in 0..2 * MOST {
        let limited = cause(
            Some(KEY),
            Some(&model.to_string()),
            CooldownReason::RateLimited,
        );
        cooldowns.begin(limited, Some(seconds(60)), now, now);
    }
    assert_eq!(cooldowns.current(now).len(), MOST);
    assert!(cooldowns.current(now + seconds(60)).is_empty());
}

#[test]
fn a_provider_that_asks_for_a_pause_again_gets_it() {
    let (cooldowns, now) = (Cooldowns::default(), Instant::now());
    let overloaded = cause(None, None, CooldownReason::Overloaded);
    cooldowns.begin(overloaded.clone(), Some(seconds(2)), now, now);
    assert!(!cooldowns.admits(now + seconds(1)));
    let probe = now + seconds(2);
    assert!(cooldowns.admits(probe) && !cooldowns.admits(probe));
    cooldowns.begin(overloaded, Some(seconds(3)), probe, probe);
    assert!(!cooldowns.admits(probe + seconds(2)) && cooldowns.admits(probe + seconds(3)));
    cooldowns.succeeded(KEY, "m", probe + seconds(3));
    assert!(cooldowns.current(now).is_empty());
}

const SILENT_LONGEST: Duration = Duration::from_secs(30);
