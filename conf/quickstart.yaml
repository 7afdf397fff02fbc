# Runs without any account or environment variable: both providers are the mock
# provider (`mock-llm --listen 127.0.0.1:9001`). `make run` starts both.
# The keys below are public: do not use them anywhere else.
#
#   curl http://127.0.0.1:8080/v1/chat/completions \
#     -H 'authorization: Bearer sk-tyr-demo-0000000000000000' \
#     -H 'content-type: application/json' \
#     -d '{"model": "fast", "messages": [{"role": "user", "content": "hello"}]}'
version: 1
server:
  listen: 127.0.0.1:8080
  admin_listen: 127.0.0.1:9090
admin:
  tokens:
    - {name: quickstart, role: admin, value: tyr-quickstart-admin}
encryption:                           # for credentials that you add in the console; replace it before you add a real one
  keys: [{id: quickstart, value: tyr-quickstart-public-encryption-key}]
store:
  type: sqlite
  path: data/tyr.db
providers:
  - name: openai
    kind: openai
    base_url: http://127.0.0.1:9001/v1
    allow_private_addresses: true     # the mock is on this machine
    keys:
      - {name: main, value: sk-mock-openai}
  - name: anthropic
    kind: anthropic
    base_url: http://127.0.0.1:9001
    allow_private_addresses: true
    keys:
      - {name: main, value: sk-mock-anthropic}
models:                               # with the prices of the built-in list
  - {name: gpt-6-luna, provider: openai, price: catalogue}
  - {name: gpt-6.2-sol, provider: openai, price: catalogue}
  - {name: text-embedding-3-small, provider: openai, price: catalogue}
  - {name: claude-haiku-5-5, provider: anthropic, price: catalogue}
  - {name: claude-sonnet-5-5, provider: anthropic, price: catalogue}
  - {name: fast, choices: [openai/gpt-6-luna, anthropic/claude-haiku-5-5]}
virtual_keys:
  - name: demo
    value: sk-tyr-demo-0000000000000000
    providers:
      - {name: openai}
      - {name: anthropic}
    rate_limits:
      - {requests: 600, every: 1m}
      - {tokens: 2000000, every: 1m}
    budgets:
      - {limit_usd: 10, every: 1d}
