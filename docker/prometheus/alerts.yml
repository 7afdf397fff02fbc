# Alert rules for Tyr, for any Prometheus whose job for the nodes is named "tyr".
#
# severity: "page" needs somebody now, "ticket" during the day.
# runbook_url: a path in the source of Tyr. For a link, put the address of your copy in front of it.
groups:
  # Tyr judges the health of nodes, providers, sites and limits itself. These rules cover all its conditions.
  - name: tyr-conditions
    rules:
      - alert: TyrUrgentCondition
        expr: |
          max by (job, type, reason, provider) (tyr_conditions{reason=~"provider_down|model_not_found|credential_refused|quota_exhausted|store|store_damaged|usage_file|jwks|partition|isolated|peers|name_taken|key_taken|cluster_stalled|offline_time_ended"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.type }}{{ with $labels.provider }} {{ . }}{{ end }}: {{ $labels.reason }}"
          description: "`tyr status` has the details. The runbook has an entry for `{{ $labels.reason }}`."
          runbook_url: docs/runbook.md#runbook
      - alert: TyrCondition
        expr: |
          max by (job, type, reason, provider) (tyr_conditions{reason!~"starting|catching_up|draining"}) > 0
            unless on (job, type, reason, provider) ALERTS{alertname="TyrUrgentCondition"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.type }}{{ with $labels.provider }} {{ . }}{{ end }}: {{ $labels.reason }}"
          description: "`tyr status` has the details. The runbook has an entry for `{{ $labels.reason }}`."
          runbook_url: docs/runbook.md#runbook
      # For each node, because some node has one of these conditions throughout a rolling restart.
      - alert: TyrNotReady
        expr: tyr_conditions{reason=~"starting|catching_up|draining"} > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} takes no requests: {{ $labels.reason }}"
          runbook_url: docs/runbook.md#a-node-stays-unready-starting-catching_up-draining-cluster_stalled

  - name: tyr-nodes
    rules:
      - alert: TyrNodeGone
        expr: up{job="tyr"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          runbook_url: docs/runbook.md#a-node-does-not-respond-node_down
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
      - alert: TyrAnswersBreakOff
        expr: |
          sum by (provider) (rate(tyr_requests_total{status="200",end=~"upstream_error|timeout",endpoint!="mcp"}[5m]))
            / sum by (provider) (rate(tyr_requests_total{status="200",endpoint!="mcp"}[5m])) > 0.1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the responses of {{ $labels.provider }} break off"
          runbook_url: docs/runbook.md#requests-to-a-provider-fail
      - alert: TyrModelRetires
        expr: tyr_model_retirement_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The vendor of {{ $labels.provider }}/{{ $labels.model }} retires it within two weeks"
          runbook_url: docs/runbook.md#a-model-has-no-price-or-is-being-retired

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

  - name: tyr-administration
    rules:
      - alert: TyrAdminTokensGuessed
        expr: increase(tyr_admin_auth_failures_total[5m]) > 10
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} got {{ $value | humanize }} requests with a wrong admin token in 5 minutes"
          runbook_url: docs/runbook.md#someone-may-gain-admin-access
