//! The parameters of the routes, for the description of the API.

/// A parameter of a query, or a header.
#[derive(Debug)]
pub(crate) struct Parameter {
    /// Where the parameter is sent: `query` or `header`.
    pub(crate) place: &'static str,
    pub(crate) name: &'static str,
    /// The JSON Schema type of the value.
    pub(crate) kind: &'static str,
    pub(crate) description: &'static str,
}

pub(super) const LIMIT: Parameter = integer(
    "limit",
    "The maximum number of entries, 1 to 1000; default: 100.",
);
pub(super) const AFTER: Parameter = text("after", "The `next` cursor of the previous page.");
pub(super) const AT: Parameter = text(
    "at",
    "Compares the periods containing this day or time (RFC 3339); default: now.",
);
pub(super) const LIMIT_ID: Parameter = text("limit_id", "Only the limit with this `id`.");
pub(super) const LIMITS_OF_KEY: Parameter = text("key", "Only the limits of this virtual key.");
pub(super) const LIMITS_OF_TEAM: Parameter = text("team", "Only the limits of this team.");
pub(super) const SOURCE: Parameter = text("source", "Only the entities of this source.");
pub(super) const DAY: Parameter = text("day", "The UTC day, such as `2026-11-30`; default: today.");
pub(super) const GROUP_BY: Parameter = text(
    "group_by",
    "Comma-separated groups: key, person, team, customer, user, model, requested-model, provider, credential, session, agent, cache-miss, tag:NAME.",
);
pub(super) const EVERY: Parameter = text(
    "every",
    "The length of the periods: 1d, 1w, 1M, 1Q, 1Y, or a multiple of 5m. Default: one period.",
);
pub(super) const FROM: Parameter = text(
    "from",
    "The start, a day or time; default: 30 days before `to`.",
);
pub(super) const TO: Parameter = text("to", "The exclusive end, a day or time; default: now.");
pub(super) const TIMEZONE: Parameter = text(
    "timezone",
    "The IANA time zone of days and periods; default: UTC.",
);
pub(super) const UTC_FALLBACK: Parameter = Parameter {
    kind: "boolean",
    ..text(
        "utc_fallback",
        "Allows periods in UTC if those in `timezone` would be slow or incomplete. The range stays the same.",
    )
};
pub(super) const CAUSE: Parameter = text(
    "cause",
    "Only requests with this reason, or with an attempt that has this outcome or error code, such as `rate_limit` or `server_error`.",
);
pub(super) const FORMAT: Parameter = text("format", "`json` (default) or `csv`.");
pub(super) const ONLY_KEY: Parameter = text("key", "Only requests of this virtual key.");
pub(super) const ONLY_TEAM: Parameter = text("team", "Only requests of this team.");
pub(super) const ONLY_CUSTOMER: Parameter = text("customer", "Only requests of this customer.");
pub(super) const ONLY_SESSION: Parameter = text("session", "Only requests of this session.");
pub(super) const KEY_OF_SESSION: Parameter =
    text("key", "The virtual key, if several have used this id.");
pub(super) const ONLY_USER: Parameter = text("user", "Only requests of this user.");
pub(super) const ONLY_MODEL: Parameter = text("model", "Only requests to this model.");
pub(super) const ONLY_PROVIDER: Parameter = text("provider", "Only requests to this provider.");
pub(super) const ONLY_PERSON: Parameter = text(
    "person",
    "Only requests with this person's keys from `tyr login`.",
);
pub(super) const ONLY_REQUESTED_MODEL: Parameter = text(
    "requested_model",
    "Only requests for this model name or alias.",
);
pub(super) const PEOPLE_OF_TEAM: Parameter = text("team", "Only the members of this team.");
pub(super) const PROVIDERS_OF_TEAM: Parameter =
    text("team", "Only the providers that this team allows.");
pub(super) const ONLY_SITE: Parameter =
    text("site", "Only requests that this edge site has served.");
pub(super) const ONLY_TAG: Parameter = text("tag", "Only requests with this tag: `name=value`.");
pub(super) const ROWS: Parameter = integer(
    "limit",
    "The maximum number of rows, 1 to 10000. Default: 10000 in JSON, and all in CSV.",
);
pub(super) const IF_MATCH: Parameter = header(
    "If-Match",
    "The `ETag` that the entity must have; `*`: it must exist.",
);
pub(super) const IF_NONE_MATCH: Parameter = header(
    "If-None-Match",
    "On a read: the `ETag` that the caller has. On a write, `*`: it must not exist.",
);
pub(super) const SEARCH: Parameter = text(
    "search",
    "Only names that contain this text, in any letter case.",
);
pub(super) const KEYS_OF_TEAM: Parameter = text("team", "Only the keys of this team.");
pub(super) const KEY_SORT: Parameter = text(
    "sort",
    "`name` (default), `spend`, `expiry` or `last_use`. A leading `-` reverses the last three.",
);
pub(super) const KEY_USAGE: Parameter = Parameter {
    kind: "boolean",
    ..text(
        "usage",
        "Adds the spend and the last use of each key. Needs `usage:read`.",
    )
};
pub(super) const ACTOR: Parameter = text(
    "actor",
    "Only actors whose name contains this text, in any letter case.",
);
pub(super) const ACTION: Parameter = text("action", "Only this action, such as `revoke`.");
pub(super) const KIND: Parameter = text("kind", "Only this kind of entity, such as `virtual_key`.");
pub(super) const ORDER: Parameter = text("order", "`oldest` (default) or `newest` first.");
pub(super) const BEFORE: Parameter = integer(
    "before",
    "With `order=newest`: the `next` of the previous page.",
);
pub(super) const REQUEST_ID: Parameter = text(
    "id",
    "The id that Tyr, the client or the provider has given the request.",
);
pub(super) const SINCE: Parameter = text(
    "from",
    "The start: a day, time, or duration ago such as `1h`.",
);
pub(super) const OUTCOME: Parameter = text(
    "outcome",
    "`succeeded`, `failed`, `rejected` (by the provider), `refused` (by Tyr) or `cancelled`.",
);
pub(super) const MIN_DURATION: Parameter = integer(
    "min_duration_ms",
    "Only requests that took at least this long.",
);
pub(super) const MIN_ATTEMPTS: Parameter = integer(
    "min_attempts",
    "Only requests with at least this many attempts; 2 finds retries and failovers.",
);
pub(super) const REQUEST_ORDER: Parameter = text(
    "order",
    "`newest` (default) or `slowest`. With `slowest`, `next` is set only if older requests remain unsearched.",
);
pub(super) const MODELS_OF_KEY: Parameter =
    text("key", "Only the models that this virtual key may request.");

const fn text(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        place: "query",
        name,
        kind: "string",
        description,
    }
}

const fn integer(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        kind: "integer",
        ..text(name, description)
    }
}

const fn header(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        place: "header",
        ..text(name, description)
    }
}
