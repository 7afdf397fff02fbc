//! The MCP server that clients see. It speaks the protocol, and a [`Backend`] decides what they get.
//!
//! The backend is a trait object, so that the large generic code of `rmcp` is compiled in this crate,
//! which is optimized for size.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use http::{Request, Response};
use http_body_util::Full;
use http_body_util::combinators::BoxBody;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CompleteRequestParams, CompleteResult,
    GetPromptRequestParams, GetPromptResponse, Implementation, ListPromptsResult,
    ListResourceTemplatesResult, ListResourcesResult, ListToolsResult, PaginatedRequestParams,
    ReadResourceRequestParams, ReadResourceResponse, ServerCapabilities, ServerConfig,
    ServerNotification, SubscriptionFilter, Tool,
};
use rmcp::service::{RequestContext, SubscriptionContext};
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::streamable_http_server::{StreamableHttpServerConfig, StreamableHttpService};
use rmcp::{ErrorData, RoleServer, ServerHandler};

use crate::CallOptions;
use crate::progress_relay::ProgressRelay;

/// The result of a request, or its JSON-RPC error.
pub type Reply<T> = Result<T, ErrorData>;

/// Which page of a list is requested; `None` for the first.
pub type Page = Option<PaginatedRequestParams>;

/// Answers the message of one HTTP request. A future is dropped if the client cancels.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Identifies the request in the log.
    fn request_id(&self) -> &str;

    /// The instructions for the model, which a handshake returns.
    fn instructions(&self) -> Option<String>;

    /// Returns true if the texts of a server's progress may reach the client unchecked.
    fn passes_progress_texts(&self) -> bool;

    /// Returns a tool that the client may use, without waiting for its server.
    fn known_tool(&self, name: &str) -> Option<Tool>;

    /// Yields whenever one of the client's lists has changed. Its end ends the subscription.
    fn list_changes(&self) -> BoxStream<'static, ()>;

    async fn list_tools(&self, page: Page) -> Reply<ListToolsResult>;

    async fn list_resources(&self, page: Page) -> Reply<ListResourcesResult>;

    async fn list_resource_templates(&self, page: Page) -> Reply<ListResourceTemplatesResult>;

    async fn list_prompts(&self, page: Page) -> Reply<ListPromptsResult>;

    async fn call_tool(
        &self,
        params: CallToolRequestParams,
        options: CallOptions,
    ) -> Reply<CallToolResponse>;

    async fn read_resource(
        &self,
        params: ReadResourceRequestParams,
        options: CallOptions,
    ) -> Reply<ReadResourceResponse>;

    async fn fill_prompt(
        &self,
        params: GetPromptRequestParams,
        options: CallOptions,
    ) -> Reply<GetPromptResponse>;

    async fn complete(&self, params: CompleteRequestParams) -> Reply<CompleteResult>;
}

/// Serves one HTTP request, without a session. Dropping the future or the response cancels the call.
pub fn serve(
    backend: Arc<dyn Backend>,
    request: Request<Full<Bytes>>,
    keep_alive: Duration,
) -> BoxFuture<'static, Response<BoxBody<Bytes, Infallible>>> {
    let mut config = StreamableHttpServerConfig::default()
        // A virtual key is required, and browsers add none to a request of another site.
        .disable_allowed_hosts()
        .with_legacy_session_mode(false)
        .with_json_response(true);
    config.sse_keep_alive = Some(keep_alive);
    config.sse_retry = None;
    config.max_request_body_bytes = usize::MAX;
    let service = StreamableHttpService::new(
        move || Ok(Handler(Arc::clone(&backend))),
        Arc::new(NeverSessionManager::default()),
        config,
    );
    Box::pin(async move { service.handle(request).await })
}

struct Handler(Arc<dyn Backend>);

type Context = RequestContext<RoleServer>;

impl Handler {
    /// Answers a request that goes to a server, with the client's capabilities and the server's progress.
    async fn forward<'a, T>(
        &self,
        context: Context,
        request: impl FnOnce(CallOptions) -> BoxFuture<'a, Reply<T>>,
    ) -> Reply<T> {
        let has_texts = self.0.passes_progress_texts();
        let (progress, relay) = ProgressRelay::new(&context, has_texts).unzip();
        let call = request(CallOptions {
            capabilities: context.meta.client_capabilities(),
            progress,
        });
        match relay {
            Some(relay) => self.answer(context, relay.during(call)).await,
            None => self.answer(context, call).await,
        }
    }

    /// Answers unless the client leaves. `rmcp` would not answer after a panic.
    async fn answer<T>(&self, context: Context, reply: impl Future<Output = Reply<T>>) -> Reply<T> {
        tokio::select! {
            answered = AssertUnwindSafe(reply).catch_unwind() => answered.unwrap_or_else(|_| {
                tracing::error!(request_id = %self.0.request_id(), "a request panicked");
                Err(ErrorData::internal_error("internal error of the gateway", None))
            }),
            () = context.ct.cancelled() => {
                Err(ErrorData::internal_error("the request was cancelled", None))
            }
        }
    }
}

impl ServerHandler for Handler {
    fn get_info(&self) -> ServerConfig {
        let capabilities = ServerCapabilities::builder()
            .enable_tools()
            .enable_tool_list_changed()
            .enable_resources()
            .enable_resources_list_changed()
            .enable_prompts()
            .enable_prompts_list_changed()
            .enable_completions()
            .build();
        let mut info = ServerConfig::new(capabilities)
            .with_server_info(Implementation::new("tyr", env!("CARGO_PKG_VERSION")));
        info.instructions = self.0.instructions();
        info
    }

    fn get_tool(&self, name: &str) -> Option<Tool> {
        self.0.known_tool(name)
    }

    async fn list_tools(&self, page: Page, context: Context) -> Reply<ListToolsResult> {
        self.answer(context, self.0.list_tools(page)).await
    }

    async fn list_resources(&self, page: Page, context: Context) -> Reply<ListResourcesResult> {
        self.answer(context, self.0.list_resources(page)).await
    }

    async fn list_resource_templates(
        &self,
        page: Page,
        context: Context,
    ) -> Reply<ListResourceTemplatesResult> {
        self.answer(context, self.0.list_resource_templates(page))
            .await
    }

    async fn list_prompts(&self, page: Page, context: Context) -> Reply<ListPromptsResult> {
        self.answer(context, self.0.list_prompts(page)).await
    }

    async fn call_tool(
        &self,
        params: CallToolRequestParams,
        context: Context,
    ) -> Reply<CallToolResponse> {
        let call = |options| self.0.call_tool(params, options);
        self.forward(context, call).await
    }

    async fn read_resource(
        &self,
        params: ReadResourceRequestParams,
        context: Context,
    ) -> Reply<ReadResourceResponse> {
        let call = |options| self.0.read_resource(params, options);
        self.forward(context, call).await
    }

    async fn get_prompt(
        &self,
        params: GetPromptRequestParams,
        context: Context,
    ) -> Reply<GetPromptResponse> {
        let call = |options| self.0.fill_prompt(params, options);
        self.forward(context, call).await
    }

    async fn complete(
        &self,
        params: CompleteRequestParams,
        context: Context,
    ) -> Reply<CompleteResult> {
        self.answer(context, self.0.complete(params)).await
    }

    fn accepted_subscription_filter(
        &self,
        requested: &SubscriptionFilter,
    ) -> Option<SubscriptionFilter> {
        let mut accepted = requested.clone();
        accepted.resource_subscriptions = None;
        Some(accepted)
    }

    async fn listen(&self, context: SubscriptionContext) -> Reply<()> {
        let mut changes = self.0.list_changes();
        loop {
            tokio::select! {
                change = changes.next() => if change.is_none() {
                    return Ok(());
                },
                () = context.cancelled() => return Ok(()),
            }
            // It is not known which list has changed. Those that were not requested are refused.
            for notification in [
                ServerNotification::ToolListChangedNotification(Default::default()),
                ServerNotification::ResourceListChangedNotification(Default::default()),
                ServerNotification::PromptListChangedNotification(Default::default()),
            ] {
                let _ = context.sink().send(notification).await;
            }
        }
    }
}
