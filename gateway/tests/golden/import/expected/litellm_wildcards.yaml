# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
admin:
  tokens:
    - {name: master, role: admin, value: env.LITELLM_MASTER_KEY}
providers:
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY
    models: ["*"]
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: anthropic
    keys:
      - name: main
        value: env.ANTHROPIC_API_KEY
    models: ["*"]
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
    budgets:
      - {limit_usd: 50, every: 1w}
  # the OpenAI-compatible endpoint of gemini
  - name: gemini
    keys:
      - name: main
        value: env.GEMINI_API_KEY
    models: ["gemini-*"]
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: company
    kind: openai
    base_url: http://llm.internal:8000/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: env.TYR_COMPANY_KEY
    models: ["*"]
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
models:
  - name: gpt-4o
    provider: openai
    upstream_name: gpt-6-luna
    price: catalogue
  - {name: smart, choices: [openai/gpt-6-sol]}
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    providers:
      - name: openai
        models: ["*"]
      - name: anthropic
        models: ["*"]
      - name: gemini
        models: ["*"]
      - name: company
        models: ["*"]
routing_rules:
  - name: "routes of openai/gpt-6-sol"
    scope: global
    priority: 0
    when: "provider == 'openai' && model == 'gpt-6-sol'"
    targets:
      - {weight: 1}
    fallbacks: [openai/gpt-6-luna]
governance:
  global:
    budgets:
      - {limit_usd: 500, every: 1M}
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
