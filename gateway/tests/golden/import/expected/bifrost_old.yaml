# Imported from Bifrost. Settings that are absent have Tyr's defaults.
# Rate limits use a sliding window: a limit applies to every interval of its length.
# `window: fixed` resets them at fixed times instead.
version: 1
admin:
  tokens:
    - {name: admin, role: admin, value: env.BIFROST_ADMIN_PASSWORD}
providers:
  - name: openai
    keys:
      - name: "OpenAI Key"
        value: env.OPENAI_API_KEY
    models: ["*"]
  - name: azure
    kind: openai
    base_url: https://us.openai.azure.com/openai/v1
    keys:
      - name: "azure us"
        value: env.AZURE_US
        models: [gpt-4.1]
  - name: azure-azure-eu
    kind: openai
    base_url: env.AZURE_EU_ENDPOINT
    keys:
      - name: "azure eu"
        value: env.AZURE_EU
        models: [gpt-4.1]
  # the OpenAI-compatible endpoint of ollama
  - name: ollama
    kind: openai
    base_url: http://localhost:11434/v1
    allow_private_addresses: true
    keys:
      - name: local
        value: none  # the server asks for no key
        models: [llama3.2]
  - name: vllm
    kind: openai
    base_url: http://10.1.2.3:8000/v1
    allow_private_addresses: true
    keys:
      - name: gpu
        value: none  # the server asks for no key
models:
  - name: gpt-4.1
    provider: azure
    upstream_name: gpt-41-deployment
    price: catalogue
    catalogue_name: azure/gpt-4.1
  - name: gpt-4.1
    provider: azure-azure-eu
    price: catalogue
    catalogue_name: azure/gpt-4.1
  - name: llama3.2
    provider: ollama
    price: free  # not in the price list
  - name: qwen3
    provider: vllm
    price: free  # not in the price list
virtual_keys:
  - name: "Équipe"
    value: env.TYR_KEY__QUIPE
    active: false
    providers:
      - name: openai
        models: ["*"]
        weight: 2
      - name: azure
        models: [gpt-4.1]
        rate_limits:
          - {tokens: 1, every: 1m, enforcement: strict}  # 0 in the source: refuses every request
        budgets:
          - {limit_usd: 7, every: 1Y}
      - name: azure-azure-eu
        models: [gpt-4.1]
      - name: ollama
        models: []
        weight: 2
    budgets:
      - {limit_usd: 1.5, every: 90m}
      - {limit_usd: 2.5, every: 90m, name: n2}
  - name: app
    value: env.APP_KEY
    providers:
      - name: openai
        models: ["*"]
cluster:
  enabled: false
  type: broker
  secret: env.TYR_CLUSTER_SECRET
  broker:
    address: broker:443
    auth_token: env.TYR_BROKER_TOKEN
