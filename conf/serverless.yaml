# An instance on a serverless platform such as Cloud Run. All instances have this file.
# docs/discovery.md describes it, and the brokers that connect the instances.
# yaml-language-server: $schema=tyr.schema.json
version: 1

server:
  listen: env.PORT                    # the platform chooses it
  data_dir: /tmp/tyr                  # may be in memory: Postgres has everything that lasts
  shutdown_delay: 0s                  # the platform stops routing before it sends SIGTERM
  drain_grace: 7s                     # and kills the instance 10 s later

admin:
  tokens: [{name: ops, role: admin, value: env.TYR_ADMIN_TOKEN}]

store: {type: postgres, url: env.TYR_POSTGRES_URL, pool: 2}

providers:
  - name: openai
    kind: openai
    base_url: https://api.openai.com/v1
    keys: [{name: main, value: env.OPENAI_API_KEY}]

models:
  - {name: gpt-6-luna, provider: openai, price: catalogue}

virtual_keys:
  - {name: demo, value: env.TYR_DEMO_KEY, providers: [{name: openai}]}

cluster:
  enabled: true
  type: broker
  secret: env.TYR_CLUSTER_SECRET
  forget_after: 30s                   # an instance that was killed does not return
  broker:
    address: [broker-1.example.com:443, broker-2.example.com:443]
    auth_token: env.TYR_BROKER_TOKEN
