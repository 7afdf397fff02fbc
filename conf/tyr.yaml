# The main sections. `tyr serve` reads conf/tyr.yaml if no --conf is
# given; `tyr check --conf conf/tyr.yaml` reports its problems.
# docs/reference/configuration.md and conf/tyr.schema.json describe every field.
#
# References: `env.NAME` is the value of an environment variable, `file.PATH` the
#   content of a file. They are allowed for secrets, addresses and paths.
# Durations: 250ms, 30s, 5m, 1h, 2d.  Sizes: 512KiB, 32MiB.
# Money: US dollars, exact to the nano-dollar.  Lists: [] nothing, ["*"] all.
# yaml-language-server: $schema=tyr.schema.json
version: 1                            # of this format
revision: "2026-01"                   # your own label, shown by GET /api/config

server:                               # most fields need a restart
  listen: 127.0.0.1:8080              # data plane; a list for several: [0.0.0.0:8080, "[::]:8080"]
  admin_listen: 127.0.0.1:9090        # /livez /readyz /metrics /api/…; keep it off the internet
  data_dir: data                      # data of this node; relative to the working directory
  # health_listen: 0.0.0.0:9091       # /livez /readyz /metrics alone, for load balancers
  shutdown_delay: 10s                 # after SIGTERM: /readyz fails, requests are still accepted
  drain_grace: 60s                    # how long requests in flight may go on after SIGTERM
  # tls: {cert: file.certs/tyr.pem, key: file.certs/tyr.key}
  # upgrade_socket: data/upgrade.sock # for `tyr serve --upgrade`; default: in data_dir
  # threads: 8                        # default: one per core
  header_timeout: 10s                 # a request's head must be complete within it
  idle_timeout: 60s                   # a kept connection without a request is closed after it
  max_connections: 10000              # at the same time
  # max_connections_per_address: 1024 # at the same time from one IP address; default: max_connections
  # max_memory: 1GiB                  # bounds of bodies, queues and caches follow from it; default: 90 % of the container's limit
  # max_body: 32MiB                   # largest decoded body
  # max_held_bodies: 1GiB             # of all requests together; beyond it new ones get 503
  body_min_rate: 1KiB                 # slowest accepted upload, per second
  max_json_depth: 128                 # deepest nesting of a JSON body
  max_json_values: 250000             # most values of a JSON body that is translated or gets MCP tools
  write_stall: 60s                    # a client that does not read for this time is cut
  keep_alive: 15s                     # a silent stream gets a comment after it

admin:
  tokens:                             # without any, only health and metrics are served
    - {name: ops, role: admin, value: env.TYR_ADMIN_TOKEN}   # roles: admin, operator, viewer, or one of these:
  roles:
    - {name: key-desk, permissions: [{resource: virtual-keys, operations: [read, create, update]}]}

store:                                # usage, and entities of the admin API; changes need a restart
  type: sqlite
  path: data/tyr.db
  # type: postgres
  # url: env.TYR_POSTGRES_URL         # postgres://user:password@host:5432/tyr?sslmode=verify-full
  # password: file.secrets/postgres   # read again at each connection

# encryption:                         # for secrets that the admin API stores; the first encrypts, all decrypt
#   keys: [{id: k1, value: env.TYR_ENCRYPTION_KEY}]          # 32 or more characters

providers:
  - name: openai                      # letters, digits, `.`, `_`, `-`
    kind: openai                      # its protocol: openai | anthropic | gemini | bedrock
    base_url: https://api.openai.com/v1
    # allow_private_addresses: true   # needed when it is on a loopback or private address
    keys:                             # your credentials; the next one is tried when one fails
      - {name: main, value: env.OPENAI_API_KEY, weight: 3, models: ["*"]}
    timeouts:
      connect: 5s                     # name, TCP and TLS
      idle: 300s                      # longest silence within the response
      # dead_connection: 30s          # a server that has lost power is noticed within this time
      # first_byte: 60s               # until the head of a response; without it 600s, or 60s for streams before a fallback
      # first_byte_unary: 600s        # the same for responses that are no streams; without it 300s before a fallback
      # total: 600s                   # the whole request; without it none for streams, 600s per choice for others
    retries: {max: 2, backoff_min: 100ms, backoff_max: 2s}   # extra attempts per choice
    usage_in_stream: always           # never: do not ask for usage in streams on our own
    client_credential: drop           # pass: forward a credential that came beside x-tyr-key
    http2: auto                       # auto | prior_knowledge | never
    # on_disconnect: cancel           # always stop the provider if the client leaves, and charge an estimate
    # models: ["*"]                   # serves the models of the price list without an entry below
    # region: us-east-1               # nodes with this cluster.region use it first
    # tls: {ca: file.certs/private-ca.pem}                   # trusted in addition to the public CAs
  - name: anthropic
    kind: anthropic
    base_url: https://api.anthropic.com
    keys: [{name: main, value: env.ANTHROPIC_API_KEY}]

# catalogue:                          # for `price: catalogue`, in place of the price list in the binary
#   source: https://raw.githubusercontent.com/BerriAI/litellm/main/model_prices_and_context_window.json   # or a file
#   every: 24h                        # one node fetches it for all

models:                               # `price: catalogue`, `price: free`, or US dollars per million tokens
  - name: gpt-6-luna                  # what clients ask for
    provider: openai
    price: catalogue                  # what the price list says
    # upstream_name: gpt-6-luna       # what the provider is asked for; default: name
    # base_model: gpt-6-luna          # the model behind a deployment or profile; default: upstream_name
  - name: claude-haiku-5-5
    provider: anthropic
    price:                            # absent parts cost as much as input or output
      input: 0.10
      cache_read: 0.01                # or cached_input
      cache_write: 0.125
      cache_write_1h: 0.20
      output: 0.50
      web_search: 10                  # per 1,000 searches
      above: [{input_tokens: 100000, input: 0.50, cache_read: 0.05, output: 2.50}]   # for longer prompts
      inference_geo: {us: 1.1}        # multipliers; also speed: {fast: 2}
      # tiers: {priority: {input: 0.20, output: 1.00}}
    max_output_tokens: 128000         # strict limits reserve it; 131072 when absent
  - {name: fast, choices: [openai/gpt-6-luna, anthropic/claude-haiku-5-5]}   # an alias: tried in order

customers:                            # limits hold for all teams and keys below
  - {name: acme, budgets: [{limit_usd: 1000, every: 1M}]}

teams:
  - {name: search, customer: acme, rate_limits: [{requests: 5000, every: 1m}]}

virtual_keys:                         # what clients present
  - name: demo
    value: env.TYR_DEMO_KEY           # 16 or more printable characters; or sha256: <hex of the key>
    team: search                      # or customer: …
    # active: false                   # refuse it
    providers:                        # absent: nothing
      - {name: openai, models: ["*"], weight: 1}
      - {name: anthropic, models: ["*"], weight: 1}
    rate_limits:                      # exactly one of requests, tokens, concurrent
      - {requests: 1000, every: 1m}   # window: sliding (default) | smooth | fixed
      - {tokens: 200000, every: 1m, count: input}   # enforcement: eventual (default) | strict
      - {tokens: 40000, every: 1m, count: output}   # count: also all, or provider on a provider's limits
      - {concurrent: 50}
    budgets:                          # every: 1d 1w 1M 1Q 1Y are calendar periods in UTC
      - {limit_usd: 10, every: 1d, enforcement: strict}

routing_rules:                        # by scope (key, user, team, customer, global), then by priority; the first match
  - name: spare-the-budget
    when: "budget_used > 80.0 && model == 'fast'"            # CEL; docs/routing.md lists the variables
    targets: [{provider: openai, model: gpt-6-luna, weight: 1}]
    fallbacks: [anthropic/claude-haiku-5-5]

# governance:
#   global: {rate_limits: [{requests: 100000, every: 1m}]}   # over everything
#   models: [{name: gpt-6-luna, budgets: [{limit_usd: 500, every: 1d, shadow: true}]}]
#   users:                            # of each end user
#     trusted_from: [10.0.0.0/8]      # who may send x-tyr-user
#     rate_limits: [{requests: 60, every: 1m}]
#   budget_status: 429                # of a refusal for a spent budget; default: 429 (OpenAI), 402 (Anthropic)

cluster:
  enabled: false                      # true: share limits with other nodes; see cluster.yaml
