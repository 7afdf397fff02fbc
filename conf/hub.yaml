# A cluster of one node that serves edge sites, with the mock provider as its cloud. docs/sites.md uses this file.
# yaml-language-server: $schema=tyr.schema.json
version: 1

server: {data_dir: data/hub}
admin:
  tokens: [{name: ops, role: admin, value: env.TYR_ADMIN_TOKEN}]
store: {type: postgres, url: env.TYR_POSTGRES_URL}
cluster: {enabled: true, gossip: {bind: 127.0.0.1}}

hub:
  listen: 127.0.0.1:10103             # 0.0.0.0:10103 for sites on other machines
  tls: {cert: hub.crt, key: hub.key}

providers:
  - {name: openai, kind: openai, base_url: "http://127.0.0.1:9001/v1", allow_private_addresses: true, keys: [{value: any-value-for-the-mock}]}
  - name: local
    site_local: true                  # each site runs this server; the hub never calls it
    profile: ollama                   # or llama-cpp, vllm
    base_url: http://127.0.0.1:11434/v1
    allow_private_addresses: true
    models: ["*"]
models:
  - {name: gpt-6-luna, provider: openai, price: catalogue}
  - {name: assistant, choices: [local/llama3.2, openai/gpt-6-luna]}
teams:
  - {name: factory, budgets: [{limit_usd: 1000, every: 1M, enforcement: strict}]}
