# Imported from Bifrost. Settings that are absent have Tyr's defaults.
# Rate limits use a sliding window: a limit applies to every interval of its length.
# `window: fixed` resets them at fixed times instead.
version: 1
server:
  cors:
    origins: [https://app.example]
store:
  type: postgres
  schema: tyr
  host: db.internal
  user: env.DB_USER
  database: gateway
  port: 5433
  password: env.TYR_DATABASE_PASSWORD
  tls: {mode: require}
retention:
  usage: 90d
  audit: 400d
providers:
  - name: "Labor Zürich"
    kind: openai
    base_url: https://lab.example/api/v4
    keys:
      - name: "clé"
        value: env.LAB_KEY
        models: ["Modell Eins"]
    http2: prior_knowledge
    responses_api: false
    rate_limits:
      - {concurrent: 8, queue: {max: 100, timeout: 60s}}
  - name: azure
    kind: openai
    base_url: https://acme.openai.azure.com/openai/v1
    auth: {type: azure, tenant_id: acme, client_id: tyr, client_secret: env.TYR_AZURE_CLIENT_SECRET}
models:
  - name: "Modell Eins"
    provider: "Labor Zürich"
    price: catalogue  # not in the price list
  - name: gpt-6-luna
    provider: azure
    price: catalogue
virtual_keys:
  - name: "研发部"
    value: env.RESEARCH_KEY
    providers:
      - name: "Labor Zürich"
        models: ["*"]
        budgets:
          - {limit_usd: 9, every: never}
    mcp: {tools: [wiki/search, "files/*"], chat: {max_rounds: 4}}
mcp:
  allowed_commands: ["/opt/files"]
mcp_servers:
  - name: wiki
    transport: sse
    url: https://wiki.example/sse
    headers: {authorization: env.TYR_WIKI_AUTHORIZATION}
    tools: [search, read]
    timeout: 20s
  - name: files
    transport: stdio
    command: "/opt/files"
    env: {LANG: env.LANG, TOKEN: env.TYR_FILES_TOKEN}
    tools: ["*"]
    timeout: 20s
telemetry:
  otlp:
    endpoint: https://collector.example
    protocol: http
    headers: {x-team: env.TYR_OTLP_X_TEAM}
cluster:
  enabled: false
  type: broker
  secret: env.TYR_CLUSTER_SECRET
  broker:
    address: broker.internal:50051
    auth_token: env.TYR_BROKER_TOKEN
