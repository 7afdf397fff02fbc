//! `tyr keys list`, `create`, `rotate` and `revoke`.

use gateway_admin::client::url;
use gateway_admin::{KeyChoices, display};
use gateway_protocol::percent_encoded;
use gateway_proxy::limit_status::LimitStanding;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::node::{NodeClient, table};
use super::{CommandError, print_error, print_warnings};

const KEYS: &str = "/api/virtual-keys";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum KeysCommand {
    /// List virtual keys with their state and budgets.
    List {
        /// Only the keys of this team.
        #[arg(long)]
        team: Option<String>,
        /// Only names that contain this text.
        #[arg(long)]
        search: Option<String>,
    },
    /// Create a key. Prints only its value to stdout.
    Create(Box<NewKey>),
    /// Give a key a new value, and print the value.
    Rotate {
        name: String,
        /// How long the old value stays valid; 0s ends it at once.
        #[arg(long, default_value = "24h")]
        grace: String,
    },
    /// Permanently revoke a key on all nodes.
    Revoke { name: String },
}

#[derive(Debug, clap::Args)]
pub(crate) struct NewKey {
    name: String,
    /// The key's team.
    #[arg(long)]
    team: Option<String>,
    /// The key's customer.
    #[arg(long, conflicts_with = "team")]
    customer: Option<String>,
    /// The access profile that supplies models, limits, tools and guardrails.
    #[arg(long, value_name = "NAME")]
    access_profile: Option<String>,
    /// Allow one model, or all models of a provider; may be repeated.
    #[arg(
        long = "allow",
        value_name = "PROVIDER[/MODEL]",
        required_unless_present = "access_profile"
    )]
    allowed: Vec<String>,
    /// A budget in dollars, such as 100/month; may be repeated.
    #[arg(long, value_name = "AMOUNT/PERIOD", value_parser = |text: &str| limit("limit_usd", text))]
    budget: Vec<Value>,
    /// A limit on requests, such as 60/minute; may be repeated.
    #[arg(long, value_name = "AMOUNT/PERIOD", value_parser = |text: &str| limit("requests", text))]
    requests: Vec<Value>,
    /// A limit on tokens, such as 100000/1h; may be repeated.
    #[arg(long, value_name = "AMOUNT/PERIOD", value_parser = |text: &str| limit("tokens", text))]
    tokens: Vec<Value>,
    /// The key's expiry: a day, time, or duration such as 30d.
    #[arg(long, value_parser = super::limits::future_time)]
    expires: Option<String>,
    /// A field that the team's lead cannot change, such as budgets; may be repeated.
    #[arg(long = "lock", value_name = "FIELD")]
    locked: Vec<String>,
}

#[derive(Deserialize)]
struct Key {
    name: String,
    #[serde(default)]
    state: String,
    team: Option<String>,
    customer: Option<String>,
    expires_at: Option<String>,
    source: String,
    applied_from: Option<String>,
    standing: Vec<LimitStanding>,
    value: Option<String>,
    #[serde(default)]
    warnings: Value,
}

fn limit(field: &str, text: &str) -> Result<Value, &'static str> {
    let (amount, period) = text
        .split_once('/')
        .ok_or("expected an amount and a period, such as 100/day")?;
    let mut known = ["1s", "1m", "1h", "1d", "1w", "1M", "1Q", "1Y"].into_iter();
    let every = known
        .find(|it| display::period_name(it).eq_ignore_ascii_case(period))
        .unwrap_or(period);
    let amount = amount.trim_start_matches('$');
    Ok(
        json!({field: amount.parse::<u64>().map_or_else(|_| json!(amount), Value::from), "every": every}),
    )
}

impl NewKey {
    fn body(&self) -> Value {
        let mut models = std::collections::BTreeMap::<_, Vec<_>>::new();
        for (provider, model) in self
            .allowed
            .iter()
            .map(|it| it.split_once('/').unwrap_or((it, "*")))
        {
            models.entry(provider).or_default().push(model);
        }
        let providers = Vec::from_iter(
            models
                .iter()
                .map(|(name, models)| json!({"name": name, "models": models})),
        );
        let rate_limits = [&self.requests[..], &self.tokens].concat();
        let mut key = json!({"name": self.name, "providers": providers, "budgets": self.budget, "rate_limits": rate_limits});
        for (field, value) in [
            ("team", &self.team),
            ("customer", &self.customer),
            ("access_profile", &self.access_profile),
            ("expires_at", &self.expires),
        ] {
            if value.is_some() {
                key[field] = json!(value);
            }
        }
        if !self.locked.is_empty() {
            key["locked"] = json!(self.locked);
        }
        key
    }
}

pub(super) fn run(command: &KeysCommand, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let post = |name: &str, action: &str, body| {
        node.api.send(
            Method::POST,
            &format!("{KEYS}/{}/{action}", percent_encoded(name)),
            Some(&body),
        )
    };
    match command {
        KeysCommand::List { team, search } => {
            let heads = ["NAME", "STATE", "BELONGS TO", "BUDGET", "EXPIRES", "SOURCE"];
            let filters = [("team", team), ("search", search)];
            node.format_list(KEYS, &filters, row, |rows| table(heads, rows))
        }
        KeysCommand::Create(new) => node.format(
            node.api.send(Method::POST, KEYS, Some(&new.body()))?,
            |key: Key| {
                print_warnings(&key.warnings);
                // The example on stderr has a placeholder instead of the key's value, because stderr often
                // ends up in a log.
                if let Ok(choices) = node
                    .api
                    .get::<KeyChoices>(&url("/api/key-choices", [("key", &*key.name)]))
                {
                    choices.warnings.iter().for_each(|it| print_error(it));
                    print_error(&format!(
                        "The value is not shown again. To try it:\n{}",
                        choices.curl("VALUE")
                    ));
                }
                key.value.unwrap_or_default() + "\n"
            },
        ),
        KeysCommand::Rotate { name, grace } => node.format(
            post(name, "rotate", json!({"grace": grace}))?,
            |key: Key| {
                print_warnings(&key.warnings);
                print_error(&format!(
                    "Unless it was revoked, the old value stays valid for {grace}."
                ));
                key.value.unwrap_or_default() + "\n"
            },
        ),
        KeysCommand::Revoke { name } => {
            node.format(post(name, "revoke", json!({}))?, |done: Value| {
                print_warnings(&done["warnings"]);
                format!(
                    "'{name}' is revoked on {} nodes\n",
                    done["applied_on"].as_str().unwrap_or_default()
                )
            })
        }
    }
}

fn row(key: Key) -> [String; 6] {
    let budgets = key
        .standing
        .iter()
        .filter(|it| it.scope == "virtual_key" && it.unit == "usd");
    let budget = budgets
        .max_by_key(|it| display::percent_used(it))
        .map(display::used);
    [
        key.name,
        key.state,
        key.team.or(key.customer).unwrap_or_default(),
        budget.unwrap_or_default(),
        key.expires_at.unwrap_or_default(),
        key.applied_from
            .map_or(key.source, |source| format!("source {source}")),
    ]
}
