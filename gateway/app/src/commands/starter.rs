//! A first configuration, for the providers whose keys the environment has.

use std::fmt::Write;
use std::path::Path;

use gateway_config::prices::sample_model;
use gateway_import::PublicProvider;

use super::local_servers::LocalServer;

/// Where clients connect to; the default of `server.listen`.
pub(super) const LISTEN: &str = "127.0.0.1:8080";

/// A provider to begin with.
#[derive(Clone, Debug)]
pub(super) struct StarterProvider {
    provider: PublicProvider,
    /// The variable of another address than the public one, and its value.
    address: Option<(String, String)>,
    /// A model for a first request; `None` if the price list has none.
    sample: Option<String>,
}

/// What a first configuration consists of.
#[derive(Debug)]
pub(super) struct Starter<'a> {
    pub(super) providers: &'a [StarterProvider],
    pub(super) servers: &'a [LocalServer],
    /// The value of the virtual key, or a reference to a file with it.
    pub(super) key: &'a str,
    /// The value of an admin token, if there is to be one.
    pub(super) admin_token: Option<&'a str>,
    /// The key for the secrets that the admin API stores.
    pub(super) encryption_key: Option<&'a str>,
    pub(super) data_dir: &'a Path,
    pub(super) database: &'a Path,
    /// The lines of the first comment.
    pub(super) about: &'a str,
}

impl StarterProvider {
    /// Finds a current model of a provider. `variable` reads the environment.
    pub(super) fn new(
        provider: PublicProvider,
        today: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Self {
        // The official SDKs read another address from this variable.
        let stem = provider.key_variable.trim_end_matches("_API_KEY");
        let name = format!("{stem}_BASE_URL");
        let address = variable(&name).map(|value| (name, value));
        Self {
            sample: sample_model(provider.name, today),
            provider,
            address,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.provider.name
    }

    pub(super) fn key_variable(&self) -> &str {
        &self.provider.key_variable
    }

    pub(super) fn has_models(&self) -> bool {
        self.sample.is_some()
    }

    /// A request that works with the key `key`, for a shell.
    fn sample_request(&self, listen: &str, key: &str) -> Option<String> {
        let model = match self.sample.as_ref()? {
            // `openai/gpt-oss-20b` of Groq would look like a model of OpenAI.
            name if name.contains('/') => format!("{}/{name}", self.name()),
            name => name.clone(),
        };
        Some(Self::curl(listen, self.provider.kind, &model, key))
    }

    fn curl(listen: &str, kind: &str, model: &str, key: &str) -> String {
        let (path, more, bound) = match kind {
            "anthropic" => (
                "messages",
                " -H 'anthropic-version: 2023-06-01'",
                "\"max_tokens\":100,",
            ),
            _ => ("chat/completions", "", ""),
        };
        format!(
            "curl http://{listen}/v1/{path} -H 'Authorization: Bearer {key}'{more} \\\n  \
             -H 'content-type: application/json' \\\n  \
             -d '{{\"model\":\"{model}\",{bound}\"messages\":[{{\"role\":\"user\",\"content\":\"say pong\"}}]}}'"
        )
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        let PublicProvider {
            name,
            kind,
            base_url,
            key_variable,
        } = &self.provider;
        writeln!(text, "  - name: {name}\n    kind: {kind}")?;
        match &self.address {
            None => writeln!(text, "    base_url: {base_url}")?,
            Some((variable, value)) => {
                writeln!(text, "    base_url: env.{variable}")?;
                if gateway_import::is_loopback(value) {
                    writeln!(
                        text,
                        "    allow_private_addresses: true # it is on this machine"
                    )?;
                }
            }
        }
        writeln!(
            text,
            "    keys: [{{name: main, value: env.{key_variable}}}]\n    \
             models: ['*'] # all that the price list has"
        )
    }
}

impl Starter<'_> {
    /// The default port of Tyr is also that of llama.cpp.
    fn listen(&self) -> &'static str {
        if self.servers.iter().any(|it| it.port == 8080) {
            "127.0.0.1:8081"
        } else {
            LISTEN
        }
    }

    /// A request to try, with a local model if there is one.
    pub(super) fn request(&self, key: &str) -> String {
        let local = self.servers.iter().find_map(|it| {
            Some(StarterProvider::curl(
                self.listen(),
                "openai",
                &format!("{}/{}", it.profile, it.sample.as_ref()?),
                key,
            ))
        });
        let request = local.or_else(|| {
            self.providers
                .iter()
                .find_map(|one| one.sample_request(self.listen(), key))
        });
        let request = request.unwrap_or_else(|| format!("The virtual key is {key}"));
        format!("\nA request with the new virtual key:\n\n{request}\n")
    }

    /// Returns the configuration as YAML.
    pub(super) fn to_yaml(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = self.write(&mut text);
        text
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        for line in self.about.lines() {
            writeln!(text, "# {line}")?;
        }
        let listen = self.listen();
        let path = |path: &Path| serde_json::Value::from(path.to_string_lossy());
        writeln!(
            text,
            "version: 1\n\n\
             server:\n  \
               listen: {listen} # clients connect here\n  \
               data_dir: {}\n\
             store: {{type: sqlite, path: {}}}\n\n\
             providers: # where requests go; keys are read from the environment",
            path(self.data_dir),
            path(self.database),
        )?;
        for LocalServer { profile, port, .. } in self.servers {
            writeln!(
                text,
                "  - name: {profile}\n    profile: {profile}\n    base_url: http://127.0.0.1:{port}/v1\n    \
                 allow_private_addresses: true\n    models: ['*'] # all that the server has"
            )?;
        }
        for provider in self.providers {
            provider.write(text)?;
        }
        if let Some(token) = self.admin_token {
            writeln!(
                text,
                "\nadmin: # who may use the admin API and the console\n  \
                   tokens: [{{name: me, role: admin, value: {token}}}]"
            )?;
        }
        if let Some(key) = self.encryption_key {
            writeln!(
                text,
                "\nencryption: # for credentials in the database; keep a copy with your backups\n  \
                   keys: [{{id: k1, value: '{key}'}}]"
            )?;
        }
        let granted = self
            .providers
            .iter()
            .map(StarterProvider::name)
            .chain(self.servers.iter().map(|it| it.profile))
            .map(|name| format!("{{name: {name}}}"));
        let granted: Vec<String> = granted.collect();
        writeln!(
            text,
            "\nvirtual_keys: # who may ask\n  \
               - name: me\n    \
                 value: {}\n    \
                 providers: [{}]\n    \
                 # rate_limits: [{{requests: 100, every: 1m}}]\n    \
                 # budgets: [{{limit_usd: 10, every: 1d}}]",
            serde_json::Value::from(self.key),
            granted.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use gateway_config::{References, check, parse_all};
    use gateway_import::public_providers;

    use super::*;

    #[test]
    fn a_configuration_of_all_providers_is_valid() {
        let providers: Vec<StarterProvider> = public_providers()
            .into_iter()
            .map(|provider| StarterProvider::new(provider, "2026-12-21", |_| None))
            .filter(StarterProvider::has_models)
            .collect();
        assert!(providers.len() > 10, "{}", providers.len());
        let starter = Starter {
            servers: &[],
            admin_token: Some("tyr-admin-0123456789"),
            providers: &providers,
            key: "sk-tyr-0123456789abcdef",
            encryption_key: Some("0123456789abcdef0123456789abcdef"),
            data_dir: Path::new("/home/a \"b\"/tyr"),
            database: Path::new("/home/a \"b\"/tyr/tyr.db"),
            about: "One\ntwo",
        };
        let text = starter.to_yaml();
        assert!(text.starts_with("# One\n# two\nversion: 1\n"), "{text}");
        let document = parse_all(&[(PathBuf::from("tyr.yaml"), text)]);
        let warnings = document.and_then(|document| check(&document, References::Skip));
        assert!(warnings.as_ref().is_ok_and(Vec::is_empty), "{warnings:#?}");
    }

    #[test]
    fn another_address_is_taken_from_the_environment() {
        let openai = public_providers()
            .into_iter()
            .find(|one| one.name == "openai");
        let variable =
            |name: &str| (name == "OPENAI_BASE_URL").then(|| "http://localhost:9001/v1".to_owned());
        let provider = StarterProvider::new(openai.expect("it is known"), "2026-12-21", variable);
        let mut text = String::new();
        provider.write(&mut text).expect("a string takes all");
        assert!(text.contains("base_url: env.OPENAI_BASE_URL"), "{text}");
        assert!(text.contains("allow_private_addresses: true"), "{text}");
    }
}
