# The first of three nodes of one cluster, all on one machine. `make cluster`
# starts them with a Postgres and the mock provider. Limits hold for all nodes
# together, and keys work on all of them.
#
# The other two nodes differ only in the fields marked [node]: 127.0.0.2 and
# 127.0.0.3 in place of 127.0.0.1, a data_dir of their own, n2 and n3.
#
# On machines of their own, all nodes can have the same file:
# - leave out node_id: it is the host name then;
# - bind gossip to 0.0.0.0: other nodes use the address of the default route, or
#   `gossip.advertise`;
# - list all nodes in peers: each ignores its own address;
# - set a secret: it is required beyond loopback.
#
# docs/cluster.md describes clusters, docs/reference/configuration.md every field.
# yaml-language-server: $schema=tyr.schema.json
version: 1
revision: 1                           # raise it with each edit: if files differ, the larger one is the newer

server:
  listen: 127.0.0.1:8080              # [node]
  admin_listen: 127.0.0.1:9090        # [node]
  data_dir: data/n1                   # [node] kept across restarts

admin:
  tokens:
    - {name: ops, role: admin, value: env.TYR_ADMIN_TOKEN}

store:                                # one database for all nodes
  type: postgres
  url: env.TYR_POSTGRES_URL           # postgres://tyr:…@db.example:5432/tyr?sslmode=verify-full

encryption:                           # for credentials that the console or the API stores; the same keys on all nodes
  keys: [{id: k1, value: env.TYR_ENCRYPTION_KEY}]   # 32 or more characters

providers:
  - name: openai
    kind: openai
    base_url: http://127.0.0.1:9001/v1
    allow_private_addresses: true
    keys: [{name: main, value: any-value-for-the-mock}]

models:
  - {name: gpt-6-luna, provider: openai, price: catalogue}

virtual_keys:
  - name: demo
    value: sk-tyr-demo-0123456789
    providers: [{name: openai}]
    rate_limits:
      - {requests: 60, every: 1m}     # for all nodes together
    budgets:
      - {limit_usd: 10, every: 1d}

cluster:
  enabled: true
  name: tyr                           # nodes of another name never join
  node_id: n1                         # [node] no two nodes may share one
  region: us-east-1
  zone: a
  secret: env.TYR_CLUSTER_SECRET      # 32 or more characters, the same on all nodes
  # additional_secrets: [file./etc/tyr/next-secret]   # also accepted, to change the secret without a restart
  peers: ["127.0.0.1:10101", "127.0.0.2:10101", "127.0.0.3:10101"]   # all nodes
  gossip: {bind: 127.0.0.1, port: 10101}   # [node] UDP and TCP, between nodes only
  grpc: {port: 10102}                 # TCP, between nodes only
  sync_interval: 100ms
  partition: available                # while nodes are unreachable: each side may use what was left of a limit; share: each node has a quota
  strict_fallback: refuse             # or eventual: what strict limits do on a node that gets no lease
  forget_after: 10m                   # when an unreachable node is declared dead
