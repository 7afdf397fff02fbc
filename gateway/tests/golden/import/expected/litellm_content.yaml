# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
admin:
  tokens:
    - {name: master, role: admin, value: env.LITELLM_MASTER_KEY}
encryption:
  keys:
    - {id: k1, value: env.TYR_ENCRYPTION_KEY}
providers:
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY
    headers: {x-auth-token: env.TYR_OPENAI_X_AUTH_TOKEN, x-title: search}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
      drop_refused: true
models:
  - name: gpt-4o-mini
    provider: openai
    price: catalogue
    parameters:
      defaults: {"chat_template_kwargs":{"enable_thinking":false},"temperature":0.2}
      remove: [seed]
guardrails:
  - name: secrets
    type: builtin
    detect: [secret]
    check: [request]
    action: mask
    global: true
    allow_unchecked: [media, tokens, realtime]  # remove this to refuse what cannot be checked
  - name: own
    type: generic
    url: http://localhost:5002
    allow_private_addresses: true
    api_key: env.TYR_OWN_KEY
    parameters: {"threshold":0.8}
    check: [request, response]
    action: mask
    allow_unchecked: [media, tokens, realtime]  # remove this to refuse what cannot be checked
  - name: moderation
    type: openai_moderation
    provider: openai
    check: [response]
    action: block
    global: true
    allow_unchecked: [media, tokens, realtime]  # remove this to refuse what cannot be checked
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    cache: {ttl: 120s}
    log_content: true
    providers:
      - name: openai
        models: ["*"]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
