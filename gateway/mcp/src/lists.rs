//! What an MCP server offers.

use std::sync::Arc;

use rmcp::model::{Prompt, Resource, ResourceTemplate, Tool};

/// What an MCP server offers. Each list is sorted, so that it is the same on every node: prompt
/// caches of providers depend on the order of tools.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerLists {
    /// The server's instructions for models on how to use it.
    pub instructions: Option<Arc<str>>,
    /// The tools that the configuration allows, by name.
    pub tools: Arc<[Tool]>,
    /// The resources, by URI.
    pub resources: Arc<[Resource]>,
    /// The templates of further resources, by URI template.
    pub resource_templates: Arc<[ResourceTemplate]>,
    /// The prompts, by name.
    pub prompts: Arc<[Prompt]>,
}

/// Which lists a caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListScope {
    /// The tools and the instructions, which never wait for the other lists.
    Tools,
    /// The tools and the instructions, plus the resources and prompts.
    All,
}

impl ServerLists {
    /// Returns these tools and instructions with the resources and prompts of `others`.
    pub(crate) fn with_others(&self, others: &Self) -> Self {
        ServerLists {
            instructions: self.instructions.clone(),
            tools: Arc::clone(&self.tools),
            ..others.clone()
        }
    }
}
