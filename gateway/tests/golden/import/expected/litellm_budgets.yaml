# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
providers:
  # the OpenAI-compatible endpoint of mistral
  - name: mistral
    keys:
      - name: main
        value: env.MISTRAL_API_KEY
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
    budgets:
      - {limit_usd: 0.5, every: 1d}
  # the OpenAI-compatible endpoint of deepseek
  - name: deepseek
    keys:
      - name: main
        value: env.DEEPSEEK_API_KEY
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
    budgets:
      - {limit_usd: 100, every: 1M}
  # the OpenAI-compatible endpoint of openrouter
  - name: openrouter
    keys:
      - name: main
        value: env.OPENROUTER_API_KEY
    headers: {x-title: reports}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: openai
    kind: openai
    base_url: https://models.contoso.example/v1
    keys:
      - name: main
        value: env.HOUSE_KEY
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
models:
  - name: fast
    provider: mistral
    upstream_name: mistral-small-latest
    price: catalogue
    rate_limits:
      - {requests: 100, every: 1m}
      - {tokens: 200000, every: 1m}
  - name: deep
    provider: deepseek
    upstream_name: deepseek-v4-pro
    price: catalogue
    budgets:
      - {limit_usd: 20, every: 1d}
  - name: router
    provider: openrouter
    upstream_name: openai/gpt-6.2-sol
    price: catalogue
  - name: house
    provider: openai
    upstream_name: house-7b
    price: {input: 0.2, output: 0}
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    cache: {ttl: 600s}
    providers:
      - name: mistral
        models: ["*"]
      - name: deepseek
        models: ["*"]
      - name: openrouter
        models: ["*"]
      - name: openai
        models: ["*"]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
    budgets:
      - {limit_usd: 1, every: 24h}
