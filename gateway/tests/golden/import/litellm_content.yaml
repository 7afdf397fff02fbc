model_list:
  - model_name: gpt-4o-mini
    litellm_params:
      model: openai/gpt-4o-mini
      api_key: os.environ/OPENAI_API_KEY
      temperature: 0.2
      extra_body: {chat_template_kwargs: {enable_thinking: false}, stream: true}
      extra_headers: {X-Title: search, X-Auth-Token: literal-header-value}
      additional_drop_params: [seed]
guardrails:
  - guardrail_name: secrets
    litellm_params: {guardrail: hide-secrets, mode: pre_call, default_on: true}
  - guardrail_name: own
    litellm_params:
      guardrail: generic_guardrail_api
      mode: [pre_call, post_call]
      api_base: http://localhost:5002
      api_key: literal-key-of-the-service
      additional_provider_specific_params: {threshold: 0.8}
  - guardrail_name: moderation
    litellm_params: {guardrail: openai_moderation, mode: post_call, default_on: true}
  - guardrail_name: lakera
    litellm_params: {guardrail: lakera_v2, mode: pre_call}
litellm_settings:
  drop_params: true
  cache: true
  cache_params: {ttl: 120}
general_settings:
  master_key: os.environ/LITELLM_MASTER_KEY
  store_prompts_in_spend_logs: true
