# Three nodes behind HAProxy, with Postgres, a mock provider, Prometheus and Grafana. docs/containers.md describes it.
#   docker compose -f docker/compose.yaml up --build
# The passwords below are public, so every port is open to this machine only.
name: tyr

x-node: &node
  image: tyr-demo                     # built once, by the service mock-llm
  pull_policy: never
  environment:
    TYR_ADMIN_TOKEN: admin-token-for-trying-out
    TYR_CLUSTER_SECRET: a-secret-for-trying-a-cluster-out-0001
    TYR_ENCRYPTION_KEY: a-key-for-trying-a-cluster-out-000001
    TYR_POSTGRES_URL: postgres://tyr:tyr@postgres:5432/tyr?sslmode=disable
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 90s              # longer than server.shutdown_delay and server.drain_grace together
  restart: unless-stopped
  depends_on:
    postgres: {condition: service_healthy}
    mock-llm: {condition: service_started}

services:
  # The host name is the name of the node.
  tyr-1:
    <<: *node
    hostname: tyr-1
    volumes: ["./tyr:/etc/tyr:ro", "tyr-1:/var/lib/tyr"]
  tyr-2:
    <<: *node
    hostname: tyr-2
    volumes: ["./tyr:/etc/tyr:ro", "tyr-2:/var/lib/tyr"]
  tyr-3:
    <<: *node
    hostname: tyr-3
    volumes: ["./tyr:/etc/tyr:ro", "tyr-3:/var/lib/tyr"]

  haproxy:
    image: haproxy:3.2
    volumes: ["../conf/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
    ports: ["127.0.0.1:8080:80"]
    restart: unless-stopped
    # HAProxy looks the names up when it starts, and a node that is created anew can get another address.
    depends_on:
      tyr-1: {condition: service_started, restart: true}
      tyr-2: {condition: service_started, restart: true}
      tyr-3: {condition: service_started, restart: true}

  mock-llm:
    image: tyr-demo
    pull_policy: never
    build: {context: .., dockerfile: docker/Dockerfile, args: {PROFILE: quick}}
    entrypoint: [mock-llm, --listen, "0.0.0.0:9001"]
    read_only: true
    restart: unless-stopped

  postgres:
    image: postgres:17
    environment: {POSTGRES_USER: tyr, POSTGRES_PASSWORD: tyr, POSTGRES_DB: tyr}
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --username=tyr], interval: 1s, retries: 60}
    restart: unless-stopped

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes: ["./prometheus:/etc/prometheus:ro", "prometheus:/prometheus"]
    ports: ["127.0.0.1:9092:9090"]
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.0
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true"}
    volumes:
      - ./grafana/datasources:/etc/grafana/provisioning/datasources:ro
      - ./grafana/dashboards:/etc/grafana/provisioning/dashboards:ro
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped

volumes: {tyr-1: , tyr-2: , tyr-3: , postgres: , prometheus: }
