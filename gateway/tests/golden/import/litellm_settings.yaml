model_list:
  - model_name: Fast Chat (EU)
    litellm_params: {model: openai/gpt-6-luna, stream_timeout: 5, tags: [eu]}
  - model_name: 通用助手
    litellm_params: {model: openai/gpt-6-luna, use_chat_completions_api: true, max_budget: 20, tags: [cn]}
litellm_settings:
  callbacks: [otel, langfuse]
  ssl_verify: /etc/ssl/company.pem
  timezone: Europe/Berlin
  max_end_user_budget: 5
  budget_duration: 30d
router_settings:
  retry_after: 3
  retry_policy: {TimeoutErrorRetries: 1, RateLimitErrorRetries: 0}
  context_window_fallbacks: [{Fast Chat (EU): [通用助手]}]
general_settings:
  database_url: postgresql://gateway:literal@db.internal/gateway
  database_connection_pool_limit: 10
  maximum_spend_logs_retention_period: 90d
  alerting: [slack]
  alert_types: [budget_alerts, llm_too_slow]
  enforce_user_param: true
  user_header_name: X-OpenWebUI-User-Id
  forward_client_headers_to_llm_api: true
  forward_llm_provider_auth_headers: true
  cancel_on_disconnect: true
  max_parallel_requests: 50
  max_in_flight_requests_per_worker: 500
  trusted_proxy_ranges: [10.0.0.0/8]
mcp_servers:
  wiki:
    url: https://wiki.example/sse?key=literal
    transport: sse
    auth_type: bearer_token
    auth_value: literal-token
    static_headers: {x-tenant: os.environ/TENANT}
    allowed_tools: [search]
    rpm: 60
    timeout: 10
    mcp_info: {mcp_server_cost_info: {default_cost_per_query: 0.01, tool_name_to_cost_per_query: {search: 0.05}}}
  tickets: {url: "https://tickets.example/mcp", auth_type: oauth2, client_id: tyr, token_url: "https://login.example/token", client_secret: literal-secret, scopes: [read]}
  files: {transport: stdio, command: npx, args: ["@modelcontextprotocol/server-filesystem@latest", /srv], env: {FILES_TOKEN: literal-token}}
  database: {transport: stdio, command: db-server, args: ["postgres://app:literal@db.internal/app"]}
  shell: {url: "https://shell.example/mcp", disallowed_tools: [run]}
