# Alert rules for Tyr, for any Prometheus whose job for the nodes is named "tyr".
#
# severity: "page" needs somebody now, "ticket" during the day.
# runbook_url: a path in the source of Tyr. For a link, put the address of your copy in front of it.
groups:
  - name: tyr-nodes
    rules:
      - alert: TyrNodeGone
        expr: up{job="tyr"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          runbook_url: docs/runbook.md#a-node-does-not-respond-node_down
      - alert: TyrNotReady
        expr: tyr_ready == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} takes no requests"
          description: "`/readyz` of the node has the reason."
          runbook_url: docs/runbook.md#a-node-stays-unready-starting-catching_up-draining-cluster_stalled
      - alert: TyrDatabaseLost
        expr: tyr_degraded{reason="store"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot write to the database"
          description: "Requests and limits work. Usage records wait on the disk of the node."
          runbook_url: docs/runbook.md#the-database-is-unavailable-store
      - alert: TyrPartition
        expr: tyr_degraded{reason=~"partition|isolated|peers"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot reach other nodes ({{ $labels.reason }})"
          description: "Limits can be exceeded until the nodes are connected again."
          runbook_url: docs/runbook.md#nodes-cannot-reach-each-other-partition-isolated-peers
      - alert: TyrDegraded
        expr: tyr_degraded{reason!~"store|partition|isolated|peers"} == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is degraded: {{ $labels.reason }}"
          runbook_url: docs/runbook.md#degraded
      - alert: TyrDiskFails
        expr: max_over_time(tyr_degraded{reason="usage_file"}[5m]) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.instance }} refuses writes again and again"
          runbook_url: docs/runbook.md#a-nodes-disk-is-full-usage_file-disk_low
      - alert: TyrOverloaded
        expr: rate(tyr_refusals_total{reason="overloaded"}[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} gets more requests than it can serve, and refuses some"
          runbook_url: docs/runbook.md#a-node-is-slow-or-overloaded
      - alert: TyrSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(tyr_overhead_seconds_bucket[5m]))) > 0.005
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Tyr adds {{ $value | humanizeDuration }} to 1 % of the requests"
          runbook_url: docs/runbook.md#a-node-is-slow-or-overloaded
      - alert: TyrPanic
        expr: increase(tyr_panics_total[5m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A request on {{ $labels.instance }} ended in a panic"
          description: "This is a bug. Please report it with the log of the node."
          runbook_url: docs/runbook.md#a-request-ends-in-a-panic

  - name: tyr-providers
    rules:
      - alert: TyrProviderFails
        expr: |
          sum by (provider) (rate(tyr_upstream_attempts_total{outcome!~"answered|rate_limited|credential_refused"}[5m]))
            / sum by (provider) (rate(tyr_upstream_attempts_total[5m])) > 0.1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the attempts at {{ $labels.provider }} fail"
          runbook_url: docs/runbook.md#requests-to-a-provider-fail
      - alert: TyrAnswersBreakOff
        expr: |
          sum by (provider) (rate(tyr_requests_total{status="200",end=~"upstream_error|timeout",endpoint!="mcp"}[5m]))
            / sum by (provider) (rate(tyr_requests_total{status="200",endpoint!="mcp"}[5m])) > 0.1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the responses of {{ $labels.provider }} break off"
          runbook_url: docs/runbook.md#requests-to-a-provider-fail
      - alert: TyrProviderUnreachable
        expr: tyr_upstream_avoided{reason="unreachable"} == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Requests avoid {{ $labels.provider }} because it does not respond"
          runbook_url: docs/runbook.md#a-provider-does-not-respond
      - alert: TyrModelRetires
        expr: tyr_model_retirement_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The vendor of {{ $labels.provider }}/{{ $labels.model }} retires it within two weeks"
          runbook_url: docs/runbook.md#a-model-has-no-price-or-is-being-retired
      - alert: TyrProviderRefusesCredential
        # A series begins at 1, which is no increase.
        expr: |
          increase(tyr_upstream_credential_failures_total{outcome="credential_refused"}[10m]) > 0
            or tyr_upstream_credential_failures_total{outcome="credential_refused"}
              unless last_over_time(tyr_upstream_credential_failures_total{outcome="credential_refused"}[1h] offset 10m)
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.provider }} refuses the credential {{ $labels.credential }}"
          description: "It was revoked, or its account is blocked."
          runbook_url: docs/runbook.md#requests-to-a-provider-fail

  - name: tyr-money
    rules:
      - alert: TyrBudgetHalfSpent
        expr: max by (limit) (tyr_budget_used_ratio) > 0.5 <= 0.8
        labels: {severity: ticket}
        annotations:
          summary: "The budget {{ $labels.limit }} is half spent"
          runbook_url: docs/runbook.md#a-budget-runs-out
      - alert: TyrBudgetNearlySpent
        expr: max by (limit) (tyr_budget_used_ratio) > 0.8 < 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the budget {{ $labels.limit }} is spent"
          runbook_url: docs/runbook.md#a-budget-runs-out
      - alert: TyrBudgetSpent
        expr: max by (limit) (tyr_budget_used_ratio) >= 1
        labels: {severity: ticket}
        annotations:
          summary: "The budget {{ $labels.limit }} is spent"
          runbook_url: docs/runbook.md#a-budget-runs-out
      # The ratio stays below 1 if no request fits the rest of a budget.
      - alert: TyrBudgetRefusesRequests
        expr: sum(rate(tyr_refusals_total{reason="budget"}[2m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Budgets refuse requests"
          description: "`GET /api/limits` shows which ones are spent, or nearly."
          runbook_url: docs/runbook.md#a-budget-runs-out
      - alert: TyrModelsWithoutPrice
        expr: tyr_catalogue_unpriced_models > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not serve {{ $value }} models because their price is unknown"
          description: "`GET /api/catalogue` names them."
          runbook_url: docs/runbook.md#a-model-has-no-price-or-is-being-retired
      - alert: TyrPricesOld
        expr: time() - (tyr_catalogue_fetched_timestamp_seconds > 0) > 3 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The price list of {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          runbook_url: docs/runbook.md#a-model-has-no-price-or-is-being-retired
      - alert: TyrUsageRecordsLost
        expr: increase(tyr_usage_records_lost_total[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} lost usage records: disk, database and memory are full or unreachable"
          runbook_url: docs/runbook.md#a-nodes-disk-is-full-usage_file-disk_low
      - alert: TyrUsageRecordsWait
        expr: tyr_usage_waiting_bytes > 1e9
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize1024 }}B of usage records wait on the disk of {{ $labels.instance }}"
          description: "The database has not accepted them for long."
          runbook_url: docs/runbook.md#the-database-is-unavailable-store
      - alert: TyrCountersNotStored
        expr: tyr_cluster_flush_lag_seconds > 30
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "The database has not accepted the counters of {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          runbook_url: docs/runbook.md#the-database-is-unavailable-store

  - name: tyr-administration
    rules:
      - alert: TyrConfigurationRefused
        expr: tyr_config_last_reload_successful == 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refused its new configuration and keeps the old one"
          description: "The log of the node names file and line."
          runbook_url: docs/runbook.md#a-change-has-no-effect-configuration-configuration_mismatch-entities
      - alert: TyrCertificateExpires
        expr: tyr_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} expires within two weeks, or has expired"
          runbook_url: docs/runbook.md#a-certificate-expires
      - alert: TyrAdminTokensGuessed
        expr: increase(tyr_admin_auth_failures_total[5m]) > 10
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} got {{ $value | humanize }} requests with a wrong admin token in 5 minutes"
          runbook_url: docs/runbook.md#someone-may-gain-admin-access
