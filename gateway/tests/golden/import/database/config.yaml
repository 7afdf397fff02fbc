model_list:
  - model_name: small
    litellm_params: {model: openai/gpt-6-luna, api_key: os.environ/OPENAI_API_KEY}
    model_info: {access_groups: [cheap]}
  - model_name: large
    litellm_params: {model: openai/gpt-4o, api_key: os.environ/OPENAI_API_KEY}
  - model_name: openai/*
    litellm_params: {model: openai/*, api_key: os.environ/OPENAI_API_KEY}
    model_info: {access_groups: [general]}
  - model_name: openai/gpt-4*
    litellm_params: {model: openai/gpt-4*, api_key: os.environ/OPENAI_API_KEY}
    model_info: {access_groups: [restricted]}
router_settings:
  model_group_alias: {quick: small}
litellm_settings:
  timezone: Europe/Berlin
guardrails:
  - guardrail_name: secrets
    litellm_params: {guardrail: hide-secrets, mode: pre_call}
