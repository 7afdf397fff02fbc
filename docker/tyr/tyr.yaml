# The configuration of all three nodes of docker/compose.yaml. docs/reference/configuration.md describes every field.
version: 1

server:
  listen: 0.0.0.0:8080
  health_listen: 0.0.0.0:9091         # for HAProxy and Prometheus

admin:
  tokens:
    - {name: ops, role: admin, value: env.TYR_ADMIN_TOKEN}

store:
  type: postgres
  url: env.TYR_POSTGRES_URL

encryption:
  keys: [{id: k1, value: env.TYR_ENCRYPTION_KEY}]

providers:
  - name: openai
    kind: openai
    base_url: http://mock-llm:9001/v1
    allow_private_addresses: true     # the mock provider is in the same network
    keys: [{name: main, value: any-value-for-the-mock}]

models:
  - {name: gpt-6-luna, provider: openai, price: catalogue}

virtual_keys:
  - name: demo
    value: sk-tyr-demo-0000000000000000
    providers: [{name: openai}]
    rate_limits:
      - {requests: 60, every: 1m}     # for all nodes together
    budgets:
      - {limit_usd: 10, every: 1d}

cluster:
  enabled: true
  secret: env.TYR_CLUSTER_SECRET
  peers: ["tyr-1:10101", "tyr-2:10101", "tyr-3:10101"]
  gossip: {bind: 0.0.0.0}
