# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
admin:
  tokens:
    - {name: master, role: admin, value: env.TYR_ADMIN_TOKEN}
providers:
  - name: local
    kind: openai
    base_url: http://host.docker.internal:1234/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: env.TYR_LOCAL_KEY
    models: ["*"]
    retries: {max: 1}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: ollama_chat
    kind: openai
    base_url: http://ollama:11434/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: none  # the server asks for no key
    retries: {max: 1}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: hosted_vllm
    kind: openai
    base_url: env.VLLM_API_BASE
    allow_private_addresses: true  # the address is not known at import
    keys:
      - name: main
        value: none  # the server asks for no key
    retries: {max: 1}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: lm_studio
    kind: openai
    base_url: http://host.docker.internal:1234/v1
    allow_private_addresses: true
    keys:
      - name: main
        value: env.TYR_LM_STUDIO_KEY
    retries: {max: 1}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  # the OpenAI-compatible endpoint of groq
  - name: groq
    keys:
      - name: main
        value: env.GROQ_API_KEY
    retries: {max: 1}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
models:
  - name: llama
    provider: ollama_chat
    upstream_name: llama3.2:3b
    price: free  # not in the price list
  - name: qwen-coder
    provider: hosted_vllm
    upstream_name: Qwen/Qwen3-Coder-30B
    price: free  # not in the price list
  - name: whatever
    provider: lm_studio
    upstream_name: loaded-model
    price: free  # not in the price list
  - name: llama
    provider: groq
    upstream_name: openai/gpt-oss-20b
    price: catalogue
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    providers:
      - name: local
        models: ["*"]
      - name: ollama_chat
        models: ["*"]
      - name: hosted_vllm
        models: ["*"]
      - name: lm_studio
        models: ["*"]
      - name: groq
        models: ["*"]
routing_rules:
  - name: "routes of llama"
    scope: global
    priority: 0
    when: "provider == '' && (model == 'llama')"
    targets:
      - {provider: groq, model: llama, weight: 1}
      - {provider: ollama_chat, model: llama, weight: 0}
    fallbacks: [groq/llama, ollama_chat/llama]
  - name: fallbacks
    scope: global
    priority: 1000
    when: "true"
    targets:
      - {weight: 1}
    fallbacks: [groq/llama, ollama_chat/llama]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
