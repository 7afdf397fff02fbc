# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
providers:
  - name: bedrock
    auth: {type: aws, region: us-east-1}
    models: ["*"]
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: bedrock-2
    kind: bedrock
    auth: {type: aws, region: us-east-1, access_key_id: env.AWS_ACCESS_KEY_ID, secret_access_key: env.AWS_SECRET_ACCESS_KEY}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: bedrock-3
    kind: bedrock
    auth: {type: aws, region: eu-west-3, role_arn: arn:aws:iam::123456789012:role/gateway, external_id: ticket-1, role_session_name: gateway}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: bedrock-4
    kind: bedrock
    auth: {type: aws, region: us-west-2, profile: work}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: bedrock-5
    kind: bedrock
    base_url: https://bedrock-runtime.eu-central-1.amazonaws.com
    keys:
      - name: main
        value: env.TYR_BEDROCK_5_KEY
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: bedrock-6
    kind: bedrock
    auth: {type: aws, region: env.AWS_REGION}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: bedrock_mantle
    kind: openai
    auth: {type: aws, region: us-west-2}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: vertex_ai
    kind: gemini
    base_url: https://europe-west4-aiplatform.googleapis.com/v1/projects/acme-ai/locations/europe-west4/publishers/google
    auth: {type: google, credentials: file./secrets/vertex.json}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: vertex_ai-2
    kind: gemini
    base_url: env.TYR_VERTEX_AI_URL
    auth: {type: google}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: vertex_ai-openai
    kind: openai
    base_url: https://us-south1-aiplatform.googleapis.com/v1/projects/acme-ai/locations/us-south1/endpoints/openapi
    auth: {type: google, credentials: env.TYR_VERTEX_AI_OPENAI_CREDENTIALS}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
  - name: vertex_ai-anthropic
    kind: anthropic
    base_url: https://aiplatform.googleapis.com/v1/projects/acme-ai/locations/global/publishers/anthropic
    auth: {type: google}
    parameters:
      remove: [allowed_openai_params, api_base, api_key, cache, caching, content_policy_fallbacks, context_window_fallbacks, disable_fallbacks, drop_params, fallbacks, guardrails, litellm_call_id, litellm_metadata, litellm_session_id, litellm_trace_id, metadata, mock_response, no-log, num_retries, stream_timeout, tags, timeout]
models:
  - name: claude
    provider: bedrock-2
    upstream_name: us.anthropic.claude-haiku-4-5-20251001-v1:0
    price: catalogue
  - name: nova
    provider: bedrock-2
    upstream_name: us.amazon.nova-pro-v1:0
    price: catalogue
  - name: claude
    provider: bedrock-3
    upstream_name: anthropic.claude-haiku-4-5-20251001-v1:0
    price: catalogue
  - name: profile
    provider: bedrock-4
    upstream_name: arn:aws:bedrock:us-west-2:123456789012:inference-profile/us.anthropic.claude-haiku-4-5-20251001-v1:0
    base_model: us.anthropic.claude-haiku-4-5-20251001-v1:0
    price: catalogue
  - name: bearer
    provider: bedrock-5
    upstream_name: eu.amazon.nova-lite-v1:0
    price: catalogue
  - name: pods
    provider: bedrock-6
    upstream_name: meta.llama3-3-70b-instruct-v1:0
    price: catalogue
  - name: gpt-oss
    provider: bedrock_mantle
    upstream_name: openai.gpt-oss-120b
    price: catalogue
  - name: vectors
    provider: bedrock
    upstream_name: amazon.titan-embed-text-v2:0
    price: catalogue
  - name: gemini
    provider: vertex_ai
    upstream_name: gemini-2.5-flash
    price: catalogue
  - name: gemini-global
    provider: vertex_ai-2
    upstream_name: gemini-3.5-flash
    price: catalogue
    catalogue_name: vertex_ai/gemini-3.5-flash
  - name: qwen
    provider: vertex_ai-openai
    upstream_name: qwen/qwen3-235b-a22b-instruct-2507-maas
    price: catalogue
  - name: claude-vertex
    provider: vertex_ai-anthropic
    upstream_name: "claude-haiku-4-5@20251001"
    price: catalogue
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    providers:
      - name: bedrock
        models: ["*"]
      - name: bedrock-2
        models: ["*"]
      - name: bedrock-3
        models: ["*"]
      - name: bedrock-4
        models: ["*"]
      - name: bedrock-5
        models: ["*"]
      - name: bedrock-6
        models: ["*"]
      - name: bedrock_mantle
        models: ["*"]
      - name: vertex_ai
        models: ["*"]
      - name: vertex_ai-2
        models: ["*"]
      - name: vertex_ai-openai
        models: ["*"]
      - name: vertex_ai-anthropic
        models: ["*"]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
