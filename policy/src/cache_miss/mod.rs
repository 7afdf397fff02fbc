//! Finds the turns of a session that have missed the provider's prompt cache, and why.
//!
//! Each turn is compared with its *predecessor*, the earlier turn whose conversation it continues. What the
//! predecessor left in the cache, and this turn did not read, is missed. The cause is the first difference
//! between the two that explains it.
//!
//! For example, a turn of 50,000 tokens is followed by one of 52,000 that reads only 10,000, and has other tools.
//! It has missed 40,000 tokens, and the cause is `tools`. Its 2,000 new tokens are no miss.

mod facts;

use std::time::Duration;

pub use self::facts::{CacheFacts, PromptDigests};
use crate::cache_predictor::SHORTEST_CACHED_PROMPT;
use crate::money::NanoUsd;
use crate::time::Timestamp;

/// The lifetime of a cached prompt, unless a request has asked for another.
const USUAL_LIFETIME_MINUTES: u16 = 5;

/// Why a provider's cache has not served a prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissCause {
    Model,
    Account,
    Tools,
    System,
    History,
    Idle,
    Provider,
    Unknown,
}

impl MissCause {
    pub const ALL: [Self; 8] = [
        Self::Model,
        Self::Account,
        Self::Tools,
        Self::System,
        Self::History,
        Self::Idle,
        Self::Provider,
        Self::Unknown,
    ];

    /// Returns the name of the cause in tables and reports.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Model => "model",
            Self::Account => "account",
            Self::Tools => "tools",
            Self::System => "system",
            Self::History => "history",
            Self::Idle => "idle",
            Self::Provider => "provider",
            Self::Unknown => "unknown",
        }
    }

    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.as_str() == name)
    }
}

/// One request of a session.
#[derive(Clone, Copy, Debug, Default)]
pub struct Turn<'a> {
    pub session: &'a str,
    /// The subagent and the end user that have sent it.
    pub sender: [Option<&'a str>; 2],
    pub started_at: Timestamp,
    /// All tokens of the prompt. Of these, `read` came from the cache, and `written` went into it.
    pub tokens: u64,
    pub read: u64,
    pub written: u64,
    pub facts: CacheFacts,
}

/// Tokens that were cached earlier, and had to be paid in full again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheMiss {
    pub cause: MissCause,
    pub tokens: u64,
    /// How much less the tokens would have cost from the cache.
    pub cost: NanoUsd,
    /// The index of the turn that had cached them.
    pub predecessor: usize,
}

/// What is known about the cache of one turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub miss: Option<CacheMiss>,
    /// False if turns before the given ones could change the verdict.
    pub is_final: bool,
    pub has_predecessor: bool,
}

/// How much of an earlier turn's conversation a turn repeats, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Overlap {
    /// Nothing is known to be the same, except the sender.
    Sender,
    /// The turn branches off after the earlier one's head, as a fork or a variant of its last message does.
    Branch,
    /// The turn continues the earlier one, but has changed its tail.
    Head,
    Whole,
}

/// What a turn has left in the cache.
#[derive(Clone, Copy, Debug)]
struct Cached {
    tokens: u64,
    lifetime_minutes: u16,
}

/// Returns a verdict for each of the turns of one key, which are sorted by their start. A predecessor is at
/// most `reach` turns away.
#[must_use]
pub fn judge_turns(turns: &[Turn<'_>], reach: usize) -> Vec<Verdict> {
    let mut cached = Vec::<Cached>::with_capacity(turns.len());
    let judge = |(at, turn): (usize, &Turn<'_>)| {
        let earlier = turns[..at].iter().enumerate().rev().take(reach);
        let found = turn.predecessor(earlier);
        let miss = found.and_then(|(index, overlap)| {
            let (cause, tokens) = turn.missed(&turns[index], cached[index], overlap)?;
            let cost = tokens.saturating_mul(turn.facts.saving_per_thousand.into()) / 1_000;
            Some(CacheMiss {
                cause,
                tokens,
                cost: NanoUsd(cost),
                predecessor: index,
            })
        });
        cached.push(turn.cached(found.map(|(index, _)| cached[index])));
        let is_whole = matches!(found, Some((_, Overlap::Whole)));
        let is_unseen = found.is_some() && turn.facts.prompt.is_none();
        Verdict {
            miss,
            has_predecessor: found.is_some(),
            is_final: is_whole || is_unseen || !turn.may_have_missed(),
        }
    };
    turns.iter().enumerate().map(judge).collect()
}

impl Turn<'_> {
    fn is_first(&self) -> bool {
        self.facts.prompt.is_some_and(|it| it.head_messages == 0)
    }

    fn may_have_missed(&self) -> bool {
        let uncached = self.tokens.saturating_sub(self.read);
        self.facts.is_reported && !self.is_first() && uncached >= SHORTEST_CACHED_PROMPT
    }

    /// Returns the digests of this turn and an earlier one, if they are comparable.
    fn prompts(&self, earlier: &Self) -> Option<(PromptDigests, PromptDigests)> {
        let prompts = self.facts.prompt.zip(earlier.facts.prompt);
        prompts.filter(|(own, other)| own.secret == other.secret)
    }

    /// Chooses the predecessor among the earlier turns, which come newest first.
    fn predecessor<'t>(
        &self,
        earlier: impl Iterator<Item = (usize, &'t Turn<'t>)>,
    ) -> Option<(usize, Overlap)> {
        let mut best = None;
        for (index, other) in earlier.filter(|_| !self.is_first()) {
            let Some(overlap) = self.overlap(other) else {
                continue;
            };
            // An agent's side call, as for a title, may have the same messages as its turn, but has another
            // model or system prompt.
            let likeness = match self.prompts(other).filter(|_| overlap > Overlap::Sender) {
                Some((own, its)) => [
                    own.has_tools == its.has_tools,
                    self.sender == other.sender,
                    (own.tools, own.system) == (its.tools, its.system),
                    self.facts.model == other.facts.model,
                ],
                None => [false; 4],
            };
            let rank = (overlap, likeness);
            if best.is_none_or(|(_, best)| rank > best) {
                best = Some((index, rank));
            }
            if rank == (Overlap::Whole, [true; 4]) {
                break;
            }
        }
        best.map(|(index, (overlap, _))| (index, overlap))
    }

    fn overlap(&self, earlier: &Turn<'_>) -> Option<Overlap> {
        if self.session != earlier.session {
            // A fork may get a session of its own. A mere repetition, as in an evaluation, is no fork.
            let (own, its) = self.prompts(earlier)?;
            let is_fork = (own.previous_head, own.previous_tail) == (its.head, its.tail);
            return is_fork.then_some(Overlap::Whole);
        }
        // Side calls have the sender of the conversation, but none of its tools.
        let tools = self.facts.prompt.zip(earlier.facts.prompt);
        let is_same_agent = self.sender == earlier.sender
            && tools.is_none_or(|(own, its)| own.has_tools == its.has_tools);
        if let Some((own, its)) = self.prompts(earlier) {
            let continued = (own.previous_head, own.previous_tail);
            if [continued, (own.head, own.tail)].contains(&(its.head, its.tail)) {
                return Some(Overlap::Whole);
            }
            if own.previous_head == its.head && is_same_agent {
                return Some(Overlap::Head);
            }
            // All first turns have the same empty head.
            if [own.previous_head, own.head].contains(&its.head) && !earlier.is_first() {
                return Some(Overlap::Branch);
            }
            // With other messages, no more of them, and other instructions, this is another conversation.
            if own.messages <= its.messages && (own.tools, own.system) != (its.tools, its.system) {
                return None;
            }
        }
        is_same_agent.then_some(Overlap::Sender)
    }

    /// Returns what this turn leaves in the cache. `before` is what its predecessor had left.
    fn cached(&self, before: Option<Cached>) -> Cached {
        let tokens = match (self.facts.is_reported, self.facts.reports_writes) {
            (false, _) => before.map_or(0, |before| before.tokens),
            (true, true) => self.read.saturating_add(self.written),
            (true, false) => self.tokens,
        };
        let lifetime_minutes = match self.facts.lifetime_minutes {
            0 => before.map_or(USUAL_LIFETIME_MINUTES, |before| before.lifetime_minutes),
            stated => stated,
        };
        Cached {
            tokens,
            lifetime_minutes,
        }
    }

    /// Returns the cause and the tokens of a miss. Providers cache in blocks, so a few tokens are none.
    fn missed(&self, earlier: &Self, cached: Cached, overlap: Overlap) -> Option<(MissCause, u64)> {
        let shared = match overlap {
            // The size of the head is not known, but it includes what the earlier turn has read.
            Overlap::Branch => earlier.read.min(cached.tokens),
            _ => cached.tokens,
        };
        let tokens = shared.min(self.tokens).saturating_sub(self.read);
        let lifetime = Duration::from_secs(60 * u64::from(cached.lifetime_minutes));
        // A conversation may have moved to a model that has no cache. Its price then has no discount.
        let has_cache = self.facts.saving_per_thousand > 0
            || self.read.max(self.written) > 0
            || (self.facts.model, self.facts.account)
                == (earlier.facts.model, earlier.facts.account);
        let is_miss = self.may_have_missed() && has_cache && tokens >= SHORTEST_CACHED_PROMPT;
        is_miss.then(|| (self.cause(earlier, lifetime, overlap), tokens))
    }

    fn cause(&self, earlier: &Self, lifetime: Duration, overlap: Overlap) -> MissCause {
        let prompts = self.prompts(earlier);
        let differ = |part: fn(&PromptDigests) -> u16| {
            prompts.is_some_and(|(own, its)| part(&own) != part(&its))
        };
        // Tyr has not seen some turns in between, so it cannot compare the messages.
        let has_gap = overlap == Overlap::Sender
            && prompts.is_none_or(|(own, its)| own.head_messages > its.messages);
        let has_other_history = match overlap {
            Overlap::Sender => !has_gap,
            // A changed tail does not explain the loss of what came before it.
            Overlap::Head => self.read >= earlier.read,
            Overlap::Branch | Overlap::Whole => false,
        };
        let is_idle = self.started_at.since(earlier.started_at) > lifetime;
        let is_unmarked = self.facts.reports_writes && self.read == 0 && self.written == 0;
        let causes = [
            (MissCause::Model, self.facts.model != earlier.facts.model),
            (
                MissCause::Account,
                self.facts.account != earlier.facts.account,
            ),
            (MissCause::Tools, differ(|it| it.tools)),
            (MissCause::System, differ(|it| it.system)),
            (MissCause::History, has_other_history),
            (MissCause::Idle, is_idle),
            (MissCause::Unknown, has_gap || is_unmarked),
        ];
        let first = causes.into_iter().find(|(_, applies)| *applies);
        first.map_or(MissCause::Provider, |(cause, _)| cause)
    }
}

#[cfg(test)]
mod tests;
