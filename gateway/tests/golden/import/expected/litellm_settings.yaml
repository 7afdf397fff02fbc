# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
server:
  max_requests: 500
  trusted_proxies: ["10.0.0.0/8"]
store:
  type: postgres
  schema: tyr
  url: env.TYR_DATABASE_URL
  pool: 10
retention:
  usage: 90d
providers:
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY  # the variable that LiteLLM reads
    timeouts: {first_byte: 5s, first_byte_unary: 600s}
    retries:
      max: 1
      backoff_min: 3000ms
      backoff_max: 3000ms
      rules:
        - {code: context_length_exceeded, action: next_choice}
        - {fault: rate_limit, action: next_choice}
        - {fault: timeout, action: retry}
    tls: {ca: file./etc/ssl/company.pem}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
    on_disconnect: cancel
    forward_identity_headers: true
    client_credential: pass
  - name: openai-2
    kind: openai
    base_url: https://api.openai.com/v1
    keys:
      - name: main
        value: env.OPENAI_API_KEY  # the variable that LiteLLM reads
    retries:
      max: 1
      backoff_min: 3000ms
      backoff_max: 3000ms
      rules:
        - {code: context_length_exceeded, action: next_choice}
        - {fault: rate_limit, action: next_choice}
        - {fault: timeout, action: retry}
    tls: {ca: file./etc/ssl/company.pem}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
    on_disconnect: cancel
    forward_identity_headers: true
    client_credential: pass
    responses_api: false
models:
  - name: "Fast Chat (EU)"
    provider: openai
    upstream_name: gpt-6-luna
    price: catalogue
  - name: "通用助手"
    provider: openai-2
    upstream_name: gpt-6-luna
    price: catalogue
    budgets:
      - {limit_usd: 20, every: never}
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    providers:
      - name: openai
        models: ["*"]
      - name: openai-2
        models: ["*"]
    mcp: {tools: ["wiki/*", "tickets/*", "files/*"]}
    rate_limits:
      - {concurrent: 50}
routing_rules:
  - name: "routes of Fast Chat (EU)"
    scope: global
    priority: 0
    when: "model == 'Fast Chat (EU)'"
    targets:
      - {weight: 1}
    fallbacks: ["openai-2/通用助手"]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id, x-openwebui-user-id]
    from_body: true
    required: true
    trusted_from: ["*"]  # any client can name a user, as in the source
    budgets:
      - {limit_usd: 5, every: 1M, timezone: Europe/Berlin}
mcp:
  allowed_commands: ["/usr/bin/env"]
mcp_servers:
  - name: wiki
    transport: sse
    url: env.TYR_WIKI_URL
    headers: {authorization: env.TYR_WIKI_AUTHORIZATION, x-tenant: env.TENANT}
    tools: [search]
    timeout: 10s
    price_usd_per_call: 0.01
    tool_prices: {search: "0.05"}
    rate_limits:
      - {requests: 60, every: 1m}
  - name: tickets
    url: https://tickets.example/mcp
    auth:
      type: oauth
      client_id: tyr
      token_url: https://login.example/token
      client_secret: env.TYR_TICKETS_CLIENT_SECRET
      scopes: [read]
  - name: files
    transport: stdio
    command: "/usr/bin/env"
    args: [npx, "@modelcontextprotocol/server-filesystem@latest", "/srv"]
    env: {FILES_TOKEN: env.TYR_FILES_FILES_TOKEN}
telemetry:
  otlp:
    endpoint: env.OTEL_EXPORTER_OTLP_ENDPOINT
    protocol: http
alerts:
  - name: slack
    webhook: env.SLACK_WEBHOOK_URL
    on: [budget]
