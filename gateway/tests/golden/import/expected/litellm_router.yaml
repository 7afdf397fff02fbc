# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
store:
  type: postgres
  schema: tyr
  url: env.TYR_DATABASE_URL
admin:
  tokens:
    - {name: master, role: admin, value: env.TYR_ADMIN_TOKEN}
providers:
  - name: anthropic
    keys:
      - name: main
        value: env.ANTHROPIC_API_KEY
    models: ["*"]
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY
      - name: key-2
        value: env.TYR_OPENAI_KEY
    timeouts: {first_byte: 60s, first_byte_unary: 300s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: azure
    kind: openai
    base_url: https://eu.openai.azure.com/openai/v1
    keys:
      - name: main
        value: env.AZURE_API_KEY
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: openai-2
    kind: openai
    base_url: https://api.openai.com/v1
    keys:
      - name: main
        value: env.OPENAI_API_KEY  # the variable that LiteLLM reads
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: openai-3
    kind: openai
    base_url: https://api.openai.com/v1
    keys:
      - name: main
        value: env.OPENAI_API_KEY_2
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: hosted_vllm
    kind: openai
    base_url: http://10.0.0.7:8000/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: none  # the server asks for no key
    timeouts: {first_byte: 30s}
    retries:
      max: 1
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: openai-4
    kind: openai
    base_url: http://gpu.internal:8000/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: env.TYR_OPENAI_4_KEY
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  - name: hosted_vllm-2
    kind: openai
    base_url: http://10.0.0.7:8000/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: none  # the server asks for no key
    timeouts: {first_byte: 30s}
    retries:
      max: 1
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  # the OpenAI-compatible endpoint of groq
  - name: groq
    keys:
      - name: main
        value: env.GROQ_API_KEY
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
  # the OpenAI-compatible endpoint of cohere
  - name: cohere
    keys:
      - name: main
        value: env.COHERE_API_KEY
    timeouts: {first_byte: 30s}
    retries:
      max: 2
      rules:
        - {code: context_length_exceeded, action: next_choice}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
models:
  - name: gpt-4o
    provider: openai
    price: {input: 2.5, cache_read: 1.25, output: 10}
    max_output_tokens: 16384
    rate_limits:
      - {requests: 1440, every: 1m}
      - {tokens: 150000, every: 1m}
  - name: gpt-4o
    provider: azure
    upstream_name: gpt-4o-eu
    price: catalogue
    catalogue_name: azure/gpt-4o
  - name: mini
    provider: openai-2
    upstream_name: gpt-4o-mini
    price: catalogue
    parameters:
      defaults: {"temperature":0.2}
    rate_limits:
      - {concurrent: 50}
  - name: mini
    provider: openai-3
    upstream_name: gpt-4o-mini
    price: catalogue
  - name: claude
    provider: anthropic
    upstream_name: claude-sonnet-4-5
    price: {input: 3, cache_read: 0.3, cache_write: 3.75, cache_write_1h: 6, output: 15}
    max_output_tokens: 64000
  - name: local
    provider: hosted_vllm
    upstream_name: qwen3-32b
    price: free  # not in the price list
  - name: local-too
    provider: openai-4
    upstream_name: llava-hf/llava-v1.6-vicuna-7b-hf
    price: free  # not in the price list
  - name: local
    provider: hosted_vllm-2
    upstream_name: other-model
    price: free  # not in the price list
  - name: groq/llama-3.1-8b-instant
    provider: groq
    upstream_name: llama-3.1-8b-instant
    price: catalogue  # not in the price list
  - name: rerank
    provider: cohere
    upstream_name: rerank-english-v3.0
    price: catalogue
  - {name: gpt-4, choices: [openai/gpt-4o, azure/gpt-4o]}
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    cache: {ttl: 600s}
    providers:
      - name: anthropic
        models: ["*"]
      - name: openai
        models: ["*"]
      - name: azure
        models: ["*"]
      - name: openai-2
        models: ["*"]
      - name: openai-3
        models: ["*"]
      - name: hosted_vllm
        models: ["*"]
      - name: openai-4
        models: ["*"]
      - name: hosted_vllm-2
        models: ["*"]
      - name: groq
        models: ["*"]
      - name: cohere
        models: ["*"]
routing_rules:
  - name: "routes of gpt-4o"
    scope: global
    priority: 0
    when: "provider == '' && (model == 'gpt-4o' || model == 'gpt-4')"
    targets:
      - {provider: openai, model: gpt-4o, weight: 2}
      - {provider: azure, model: gpt-4o, weight: 1}
    fallbacks: [anthropic/claude, groq/groq/llama-3.1-8b-instant, openai-2/mini, openai-3/mini]
  - name: "routes of mini"
    scope: global
    priority: 0
    when: "provider == '' && (model == 'mini')"
    targets:
      - {provider: openai-2, model: mini, weight: 2}
      - {provider: openai-3, model: mini, weight: 1}
    fallbacks: [anthropic/claude, groq/groq/llama-3.1-8b-instant, openai/gpt-4o, azure/gpt-4o]
  - name: "routes of claude"
    scope: global
    priority: 0
    when: "model == 'claude'"
    targets:
      - {weight: 1}
    fallbacks: [groq/groq/llama-3.1-8b-instant]
  - name: fallbacks
    scope: global
    priority: 1000
    when: "true"
    targets:
      - {weight: 1}
    fallbacks: [anthropic/claude, groq/groq/llama-3.1-8b-instant]
governance:
  global:
    budgets:
      - {limit_usd: 100, every: 1M}
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
