# Imported from Bifrost. Settings that are absent have Tyr's defaults.
# Rate limits use a sliding window: a limit applies to every interval of its length.
# `window: fixed` resets them at fixed times instead.
version: 1
encryption:
  keys:
    - {id: k1, value: env.TYR_ENCRYPTION_KEY}
providers:
  - name: openai
    keys:
      - name: main
        value: env.OPENAI_API_KEY
        models: [gpt-4o-mini]
    headers: {x-title: search}
models:
  - name: gpt-4o-mini
    provider: openai
    price: catalogue
guardrails:
  - name: internal
    type: builtin
    patterns:
      - {name: pattern, regex: "(?i)top secret"}
    sample: 0.05
    check: [request]
    action: block
    global: true
    allow_unchecked: [media, tokens, realtime]  # remove this to refuse what cannot be checked
  - name: internal-2
    type: builtin
    patterns:
      - {name: employee, regex: "EMP-\\d{6}"}
    sample: 0.05
    check: [request]
    action: mask
    global: true
    allow_unchecked: [media, tokens, realtime]  # remove this to refuse what cannot be checked
access_profiles:
  - name: staff
    providers:
      - name: openai
        models: [gpt-4o-mini]
    budgets:
      - {limit_usd: 50, every: 1M}
virtual_keys:
  # Shared by all clients. Replace it by one key for each client.
  - name: default
    value: env.TYR_DEFAULT_KEY
    cache: {ttl: 60s}
    log_content: true
    providers:
      - name: openai
        models: ["*"]
