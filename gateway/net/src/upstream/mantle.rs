//! Bedrock Mantle, where the path and the APIs of OpenAI's protocol depend on the model.

use gateway_protocol::vendor::ResponsesApi;
use policy::Dialect;

use super::Upstream;

/// Beginnings of the models that are below `/v1`. The others are below `/openai/v1`.
const BELOW_V1: [&str; 10] = [
    "deepseek.",
    "google.gemma-3",
    "minimax.",
    "mistral.",
    "moonshotai.kimi-k2",
    "nvidia.",
    "openai.gpt-oss",
    "qwen.",
    "writer.",
    "zai.",
];

/// Returns true if a host belongs to Bedrock Mantle.
pub fn is_mantle(host: &str) -> bool {
    host.starts_with("bedrock-mantle.") && host.ends_with(".api.aws")
}

fn is_below_v1(model: &str) -> bool {
    BELOW_V1.iter().any(|start| model.starts_with(start))
}

impl Upstream {
    /// Returns the path prefix of a model that is not below the provider's `base_url`.
    pub fn prefix_of(&self, model: &str) -> Option<&'static str> {
        (self.is_mantle() && is_below_v1(model)).then_some("/v1")
    }

    /// Returns whether the provider has the Responses API for a model.
    pub fn responses_api_of(&self, model: &str) -> ResponsesApi {
        if self.config.responses_api != ResponsesApi::Passed || !self.is_mantle() {
            return self.config.responses_api;
        }
        let is_gpt = model.starts_with("openai.gpt-") && !model.contains("safeguard");
        match (is_gpt, is_below_v1(model)) {
            (true, false) => ResponsesApi::Preferred,
            (false, true) => ResponsesApi::Missing,
            _ => ResponsesApi::Passed,
        }
    }

    fn is_mantle(&self) -> bool {
        let mut hosts = self.endpoints.iter().map(|it| it.config.base_url.host());
        self.config.dialect == Dialect::OpenAi && hosts.all(|host| host.is_some_and(is_mantle))
    }
}
