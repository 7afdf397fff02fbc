# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
providers:
  - name: azure
    kind: openai
    base_url: https://contoso-sweden.openai.azure.com/openai/v1
    keys:
      - name: main
        value: env.AZURE_API_KEY_SE
    timeouts: {first_byte: 120s}
    retries: {max: 3}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: azure-2
    kind: openai
    base_url: https://contoso-france.openai.azure.com/openai/v1
    keys:
      - name: main
        value: env.AZURE_API_KEY_FR
    timeouts: {first_byte: 120s}
    retries: {max: 3}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: azure-3
    kind: openai
    base_url: env.AZURE_API_BASE
    keys:
      - name: main
        value: env.AZURE_API_KEY
    timeouts: {first_byte: 120s}
    retries: {max: 3}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY
    timeouts: {first_byte: 120s}
    retries: {max: 3}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
models:
  - name: gpt-6-luna
    provider: azure
    upstream_name: luna-sweden
    price: catalogue
    catalogue_name: azure/gpt-6-luna
  - name: gpt-6-luna
    provider: azure-2
    upstream_name: prod-gpt-6-luna-fr
    price: catalogue
    catalogue_name: azure/gpt-6-luna
  - name: embeddings
    provider: azure-3
    upstream_name: text-embedding-3-small
    price: catalogue
    catalogue_name: azure/text-embedding-3-small
  - name: reports
    provider: azure
    upstream_name: reports-eu
    price: catalogue  # not in the price list
  - name: gpt-6-luna-openai
    provider: openai
    upstream_name: gpt-6-luna
    price: catalogue
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    providers:
      - name: azure
        models: ["*"]
      - name: azure-2
        models: ["*"]
      - name: azure-3
        models: ["*"]
      - name: openai
        models: ["*"]
routing_rules:
  - name: "routes of gpt-6-luna"
    scope: global
    priority: 0
    when: "provider == '' && (model == 'gpt-6-luna')"
    targets:
      - {provider: azure, model: gpt-6-luna, weight: 2}
      - {provider: azure-2, model: gpt-6-luna, weight: 1}
    fallbacks: [openai/gpt-6-luna-openai]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
