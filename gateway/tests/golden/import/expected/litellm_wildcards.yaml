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
      drop_refused: true
  - name: anthropic
    keys:
      - name: main
        value: env.ANTHROPIC_API_KEY
    models: ["*"]
    parameters:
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
