//! Decides what follows a failed attempt to get a response from a provider.
//!
//! Each fault has a default action. Rules of the operator come first, and the
//! first one that matches decides.

use std::fmt;
use std::sync::Arc;

use thiserror::Error;

/// Why an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// No connection could be made.
    Connect,
    /// The connection ended before a response.
    Closed,
    /// The response is not valid HTTP, or not one of an API.
    InvalidResponse,
    /// The request was sent and not answered in time.
    Timeout,
    /// The provider refuses the credential, or its account.
    Credential,
    /// The provider limits the credential.
    RateLimit,
    /// The provider has failed.
    ServerError,
    /// The provider redirects to another address.
    Redirect,
    /// The request is at fault; any provider would refuse it.
    Request,
}

/// What follows a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryAction {
    /// The provider is tried again, after a delay if it has no other credential.
    Retry,
    /// Another credential of the provider is tried at once.
    NextKey,
    /// The next upstream choice is tried.
    NextChoice,
    /// The client receives the error.
    Stop,
}

/// A failed attempt, as rules see it.
#[derive(Clone, Copy, Debug)]
pub struct FailedAttempt<'a> {
    /// Why it failed.
    pub fault: Fault,
    /// The status of the response, if there was one.
    pub status: Option<u16>,
    /// The type and codes in the error response, in lower case.
    pub codes: &'a [String],
}

/// An inclusive range of HTTP statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusRange {
    /// The first status.
    pub first: u16,
    /// The last status.
    pub last: u16,
}

/// A rule of the operator. It matches if each list that is not empty has an
/// entry that matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryRule {
    /// Statuses of the response.
    pub statuses: Vec<StatusRange>,
    /// Types or codes in the error response, in lower case.
    pub codes: Vec<Arc<str>>,
    /// Kinds of failures.
    pub faults: Vec<Fault>,
    /// What follows.
    pub action: RetryAction,
}

/// The rules of one provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    rules: Vec<RetryRule>,
    /// Retries a request that was sent and not answered in time.
    after_timeout: bool,
}

/// Why a rule can never match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RetryRuleError {
    /// It has no condition.
    #[error("has no condition: set `status`, `code` or `fault`")]
    NoCondition,
    /// Its faults have no response.
    #[error("never matches: a failure with the fault `{0}` has no status and no code")]
    NoResponse(Fault),
    /// No failed response has this status.
    #[error("never matches: {0} is not the status of a failed response (300 to 599)")]
    NotAFailure(StatusRange),
}

impl Fault {
    /// All faults.
    pub const ALL: [Fault; 9] = [
        Fault::Connect,
        Fault::Closed,
        Fault::InvalidResponse,
        Fault::Timeout,
        Fault::Credential,
        Fault::RateLimit,
        Fault::ServerError,
        Fault::Redirect,
        Fault::Request,
    ];

    /// Its name in the configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Fault::Connect => "connect",
            Fault::Closed => "closed",
            Fault::InvalidResponse => "invalid_response",
            Fault::Timeout => "timeout",
            Fault::Credential => "credential",
            Fault::RateLimit => "rate_limit",
            Fault::ServerError => "server_error",
            Fault::Redirect => "redirect",
            Fault::Request => "request",
        }
    }

    /// Returns true if the provider has sent a response.
    #[must_use]
    pub const fn has_response(self) -> bool {
        !matches!(
            self,
            Fault::Connect | Fault::Closed | Fault::InvalidResponse | Fault::Timeout
        )
    }

    const fn default_action(self) -> RetryAction {
        match self {
            Fault::Connect | Fault::Closed | Fault::InvalidResponse | Fault::ServerError => {
                RetryAction::Retry
            }
            Fault::Credential | Fault::RateLimit => RetryAction::NextKey,
            // The provider may still process the request, and would bill both.
            Fault::Timeout => RetryAction::NextChoice,
            Fault::Redirect => RetryAction::NextChoice,
            Fault::Request => RetryAction::Stop,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl RetryAction {
    /// All actions.
    pub const ALL: [RetryAction; 4] = [
        RetryAction::Retry,
        RetryAction::NextKey,
        RetryAction::NextChoice,
        RetryAction::Stop,
    ];

    /// Its name in the configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            RetryAction::Retry => "retry",
            RetryAction::NextKey => "next_key",
            RetryAction::NextChoice => "next_choice",
            RetryAction::Stop => "stop",
        }
    }
}

impl StatusRange {
    /// Reads `429` or `5xx`, in any letter case.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim().to_ascii_lowercase();
        if let Some(class) = text.strip_suffix("xx") {
            let first = class.parse::<u16>().ok().filter(|class| *class < 10)? * 100;
            return (first >= 100).then_some(StatusRange {
                first,
                last: first + 99,
            });
        }
        let status = text.parse().ok()?;
        (100..1000).contains(&status).then_some(StatusRange {
            first: status,
            last: status,
        })
    }

    fn contains(self, status: u16) -> bool {
        (self.first..=self.last).contains(&status)
    }
}

impl fmt::Display for StatusRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}xx", self.first / 100)
        }
    }
}

impl RetryRule {
    /// Checks that the rule can match.
    ///
    /// # Errors
    /// The rule has no condition, or its conditions exclude each other.
    pub fn validate(&self) -> Result<(), RetryRuleError> {
        let by_response = !self.statuses.is_empty() || !self.codes.is_empty();
        if !by_response && self.faults.is_empty() {
            return Err(RetryRuleError::NoCondition);
        }
        let mut silent = self.faults.iter().filter(|fault| !fault.has_response());
        if let Some(fault) = silent.next().filter(|_| by_response) {
            return Err(RetryRuleError::NoResponse(*fault));
        }
        let mut statuses = self.statuses.iter();
        match statuses.find(|range| range.first < 300 || range.last > 599) {
            Some(range) => Err(RetryRuleError::NotAFailure(*range)),
            None => Ok(()),
        }
    }

    fn matches(&self, failed: &FailedAttempt<'_>) -> bool {
        let has_status = |range: &StatusRange| failed.status.is_some_and(|it| range.contains(it));
        let has_code = |code: &Arc<str>| failed.codes.iter().any(|found| **found == **code);
        (self.statuses.is_empty() || self.statuses.iter().any(has_status))
            && (self.codes.is_empty() || self.codes.iter().any(has_code))
            && (self.faults.is_empty() || self.faults.contains(&failed.fault))
    }
}

/// The conditions, such as `status 429 or 5xx, code insufficient_quota`.
impl fmt::Display for RetryRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let statuses = self.statuses.iter().map(StatusRange::to_string);
        let faults = self.faults.iter().map(Fault::to_string);
        let conditions = [
            ("status ", statuses.collect::<Vec<_>>()),
            (
                "code ",
                self.codes.iter().map(|code| code.to_string()).collect(),
            ),
            ("", faults.collect()),
        ];
        let mut comma = "";
        for (name, values) in conditions.iter().filter(|(_, values)| !values.is_empty()) {
            write!(f, "{comma}{name}{}", values.join(" or "))?;
            comma = ", ";
        }
        Ok(())
    }
}

impl RetryPolicy {
    /// Rules in order of precedence. `after_timeout`: a request that timed out
    /// is retried unless a rule says otherwise.
    #[must_use]
    pub fn new(rules: Vec<RetryRule>, after_timeout: bool) -> Self {
        Self {
            rules,
            after_timeout,
        }
    }

    /// Returns what follows a failed attempt.
    #[must_use]
    pub fn action(&self, failed: &FailedAttempt<'_>) -> RetryAction {
        self.action_of_rule(failed)
            .unwrap_or_else(|| self.default_action(failed.fault))
    }

    /// Returns the action of the first rule that matches.
    #[must_use]
    pub fn action_of_rule(&self, failed: &FailedAttempt<'_>) -> Option<RetryAction> {
        Some(self.rules.iter().find(|rule| rule.matches(failed))?.action)
    }

    /// The rules of the operator.
    #[must_use]
    pub fn rules(&self) -> &[RetryRule] {
        &self.rules
    }

    /// What follows a fault that no rule matches.
    #[must_use]
    pub fn default_action(&self, fault: Fault) -> RetryAction {
        match fault {
            Fault::Timeout if self.after_timeout => RetryAction::Retry,
            _ => fault.default_action(),
        }
    }
}

#[cfg(test)]
mod tests;
