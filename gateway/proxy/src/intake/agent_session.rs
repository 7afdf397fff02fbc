//! The session of an agent, and the key under which its prompts are digested.
//!
//! That key comes from the credential that the client sends. So all nodes and sites have it for as long as the
//! request runs, and nobody who only reads the database can test a guessed prompt against a digest.

use cluster_store::sessions::bounded_id;
use gateway_protocol::coding_agent;
use gateway_protocol::request::PromptOutline;
use hmac::{Hmac, KeyInit, Mac};
use http::HeaderMap;
use policy::PromptDigests;
use sha2::Sha256;

use crate::intake::auth::SentKey;

/// The session to which a request belongs.
#[derive(Clone)]
pub(crate) struct AgentSession {
    /// `None` for a client whose session is known only by its first messages.
    pub id: Option<String>,
    /// `None` for the main agent.
    pub agent: Option<String>,
    key: Hmac<Sha256>,
}

impl AgentSession {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        if !coding_agent::has_session(headers) {
            return None;
        }
        let id = coding_agent::session_id(|name| headers.get(name).filter(|it| !it.is_empty()));
        let id = id.map(|id| bounded_id(id.as_bytes()));
        let key = Hmac::new_from_slice(SentKey::new(headers).bytes()?).ok()?;
        let agent = coding_agent::agent_id(headers).map(|id| bounded_id(id.as_bytes()));
        Some(Self { id, agent, key })
    }

    /// Returns the id of a session that begins with these messages.
    pub(crate) fn id_of_task(&self, prompt: &PromptOutline) -> String {
        format!("gemini-{}", hex::encode(self.digest::<8>(prompt.task)))
    }

    pub(crate) fn digests(&self, prompt: &PromptOutline) -> PromptDigests {
        let short = |hash| u16::from_be_bytes(self.digest(hash));
        let long = |hash| u32::from_be_bytes(self.digest(hash));
        let count = |messages: usize| messages.try_into().unwrap_or(u16::MAX);
        PromptDigests {
            secret: short(0),
            tools: short(prompt.tools),
            system: short(prompt.system),
            head: long(prompt.head),
            tail: short(prompt.tail),
            previous_head: long(prompt.previous_head),
            previous_tail: short(prompt.previous_tail),
            head_messages: count(prompt.head_messages),
            messages: count(prompt.messages),
            has_tools: prompt.has_tools,
        }
    }

    fn digest<const BYTES: usize>(&self, hash: u64) -> [u8; BYTES] {
        let mac = self.key.clone().chain_update(hash.to_be_bytes());
        let mac = mac.finalize().into_bytes();
        std::array::from_fn(|at| mac[at])
    }
}

impl std::fmt::Debug for AgentSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("AgentSession");
        fields.field("id", &self.id).finish_non_exhaustive()
    }
}
