# Imported from LiteLLM. Settings that are absent have Tyr's defaults.
# To import keys, teams and spend, run the command again with --database.
version: 1
providers:
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY
models:
  - name: gpt-4o-mini
    provider: openai
    price: catalogue
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    providers:
      - name: openai
        models: ["*"]
governance:
  users:
    header: x-litellm-customer-id
    additional_headers: [x-litellm-end-user-id]
    from_body: true
    trusted_from: ["*"]  # any client can name a user, as in the source
