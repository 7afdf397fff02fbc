//! The decisions of the Tyr gateway as plain data and arithmetic:
//! authentication, routing, prices, limits and budgets.
//!
//! Nothing in this crate does I/O, reads a clock, draws a random number,
//! awaits, or takes a lock on the request path. Callers pass the time and the
//! random numbers.
//!
//! Read the modules in this order: `snapshot` (the resolved configuration),
//! `route` (from a model name to upstream choices), `applicable_scopes` (the
//! scopes whose limits apply to a request), `admit` (checks and reserves those
//! limits), `reservation` (what a request reserves until it settles),
//! `counter` (the lock-free counters underneath).

mod admit;
mod applicable_scopes;
mod backoff;
mod cache_miss;
mod cache_predictor;
mod calendar;
mod capability;
mod container_sessions;
mod counter;
mod decision;
mod demand;
mod fair;
#[cfg(fuzzing)]
#[doc(hidden)]
#[path = "../../fuzz/private/rule.rs"]
pub mod fuzzing;
mod health;
mod identity;
mod limit;
mod lossy_table;
mod model;
mod model_selector;
mod money;
mod name_pattern;
mod node_refusal;
mod passthrough;
mod predictor;
mod price;
mod queue;
mod reservation;
mod retry;
mod rfc3339;
mod route;
mod rule;
mod scope;
mod snapshot;
mod standing;
#[cfg(test)]
mod testing;
mod time;
mod time_zone;
mod token_count;
mod token_ratio;
mod tools;
mod user_hash;
mod user_limits;
mod virtual_key;
mod window;

pub use admit::{
    AdmissionPreview, AdmissionState, Candidate, ClaimNeed, ClaimOutcome, ClaimState, LeaseDenial,
    LeaseDenials, LeaseNeed, LeaseShortfall, LimitCheck, admit, admit_after, check_limits,
    is_near_strict_limit, preview, preview_lowered_output, readmit,
};
pub use applicable_scopes::{budgets_of_request, model_selectors, scopes_of_key};
pub use backoff::Backoff;
pub use cache_miss::{CacheFacts, CacheMiss, MissCause, PromptDigests, Turn, Verdict, judge_turns};
pub use cache_predictor::{CachePredictor, PromptPrefix, SHORTEST_CACHED_PROMPT};
pub use capability::{Capabilities, Capability};
pub use container_sessions::CONTAINER_SESSION_MINUTES;
pub use counter::{
    Cell, Charge, Counter, CounterId, CounterIdError, CounterTable, GrowthMark, Lease, LimitMode,
    LimitSource, MAX_STANDING_CLAIMS, NodeAllowance, NodeClaims, OwnCell, RecentService,
    SealWitness, Seniority, StandingClaim,
};
pub use decision::{AdmissionDecision, Admitted, CounterRef, Rejection, RejectionKind};
pub use demand::{ActualUsage, Ceiling, Demand, KnownPrefix};
pub use fair::{
    DemandReport, FairBalancer, MAX_TENANTS, QuotaLevel, QuotaLevels, QuotaSource, Tenant,
    TenantDemand, TenantShare, UnmetDemand,
};
pub use health::{FULL_LOAD, HealthState};
pub use identity::{Claim, Identity, IdentityIndex};
pub use limit::ceiling::{CEILING_PARTS, LoweredOutput};
pub use limit::{Enforcement, Limit, LimitCounter, LimitQueue, OnTight, Override};
pub use model::{CredentialRef, Dialect, Model, ModelId, Provider, ProviderId};
pub use model_selector::ModelSelector;
pub use money::{MoneyError, NanoUsd, Tokens};
pub use name_pattern::{name_matches, undated};
pub use node_refusal::{NodeRefusal, StrictPause};
pub use passthrough::{PassthroughRoute, is_api_version, is_plain_path};
pub use predictor::{OutputLength, OutputLengthPredictor, OutputPrediction, UsagePredictor};
pub use price::{
    BillingUnit, Buckets, PartialPrice, PartialRateTable, PartialRates, PerMillion, Price,
    PriceMultiplier, PriceTermsRef, Quote, RateTable, Rates, Usage, is_completion_window,
};
pub use queue::{QueueCaller, QueueEvent, QueueTable, QueueTicket, Wait, WaitCause};
pub use reservation::{Reservation, TightestLimits};
pub use retry::{
    FailedAttempt, Fault, RetryAction, RetryPolicy, RetryRule, RetryRuleError, StatusRange,
};
pub use route::{
    Affinity, Choice, DemandEstimator, EndpointCandidate, Nearness, RouteDecision,
    RouteExplanation, RouteRefusal, RouteRequest, RuleOutcome, RuleStep, SkipReason, SkippedChoice,
    VisibleModel, credential, endpoint, explain_route, route, route_with_reasons, visible_models,
};
pub use rule::{RouteTarget, Rule, RuleError, RuleFailure, RuleScope, RuleSet, RuleSpec};
pub use scope::{Customer, ModelRestriction, Scope, ScopeKind, Team, Unit};
pub use snapshot::{BaseConfig, KeyRefusal, Pause, ReservedModels, Snapshot};
pub use standing::Standing;
pub use time::{Clock, ManualClock, Timestamp, push_digits};
pub use time_zone::{TimeZone, UnknownTimeZone};
pub use token_count::{CountedTokens, MaxTokensRule, Quota, TokenCount};
pub use token_ratio::TokenRatio;
pub use tools::{ChatTools, ToolList, ToolPattern, ToolPatternError, ToolServer, admit_call};
pub use user_hash::hashed_user;
pub use user_limits::{LimitTemplate, UserLimitAdjustment, UserLimits};
pub use virtual_key::{
    AllowList, AllowListError, ContentSettings, Grant, KeyHash, KeyOptions, VirtualKey,
    person_of_key,
};
pub use window::{CalendarUnit, Period, PeriodError, WindowKind};
