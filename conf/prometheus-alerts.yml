# Prometheus alerts for Tyr. The job of the scrape configuration is expected to be `tyr`.
groups:
  - name: tyr
    rules:
      - alert: TyrNodeGone
        expr: up{job="tyr"} == 0
        for: 1m
        annotations: {summary: "A node does not respond."}
      - alert: TyrNotReady
        expr: tyr_ready == 0
        for: 2m
        annotations: {summary: "A node takes no requests: docs/runbook.md has the reasons."}
      - alert: TyrDegraded
        expr: tyr_degraded == 1
        for: 5m
        annotations: {summary: "A node works without a part: {{ $labels.reason }}."}
      - alert: TyrConfigurationRefused
        expr: tyr_config_last_reload_successful == 0
        annotations: {summary: "A change of the configuration was refused: the log names file and line."}
      - alert: TyrBudgetHalfSpent
        expr: tyr_budget_used_ratio > 0.5 <= 0.8
        annotations: {summary: "{{ $labels.limit }} is half spent."}
      - alert: TyrBudgetNearlySpent
        expr: tyr_budget_used_ratio > 0.8 < 1
        annotations: {summary: "{{ $labels.limit }} is nearly spent."}
      - alert: TyrBudgetSpent
        expr: tyr_budget_used_ratio >= 1
        annotations: {summary: "{{ $labels.limit }} is spent: its requests are refused."}
      # The ratio stays below 1 if no request fits the rest of a budget.
      - alert: TyrBudgetRefusesRequests
        expr: sum(rate(tyr_refusals_total{reason="budget"}[2m])) > 0
        for: 5m
        annotations: {summary: "Budgets refuse requests: GET /api/limits shows which are nearly spent."}
      - alert: TyrProviderRefusesCredential
        expr: increase(tyr_upstream_credential_failures_total{outcome="credential_refused"}[10m]) > 0
        annotations: {summary: "A provider refuses a credential: it was revoked, or its account is blocked."}
      - alert: TyrProviderUnreachable
        expr: tyr_upstream_avoided{reason="unreachable"} == 1
        for: 1m
        annotations: {summary: "Requests avoid {{ $labels.provider }} because it does not respond."}
      - alert: TyrProviderFails
        expr: sum by (provider) (rate(tyr_upstream_attempts_total{outcome="server_error"}[5m])) / sum by (provider) (rate(tyr_upstream_attempts_total[5m])) > 0.5
        for: 5m
        annotations: {summary: "{{ $labels.provider }} answers most attempts with a server error."}
      - alert: TyrOverloaded
        expr: rate(tyr_refusals_total{reason="overloaded"}[5m]) > 0
        for: 10m
        annotations: {summary: "The node gets more requests than it can serve, and refuses some."}
      - alert: TyrDiskFails
        expr: max_over_time(tyr_degraded{reason="usage_file"}[5m]) == 1
        for: 10m
        annotations: {summary: "The disk of server.data_dir refuses writes again and again."}
      - alert: TyrUsageRecordsLost
        expr: increase(tyr_usage_records_lost_total[5m]) > 0
        annotations: {summary: "Usage was not recorded."}
      - alert: TyrUsageRecordsWait
        expr: tyr_usage_waiting_bytes > 1e9
        for: 10m
        annotations: {summary: "The store has not accepted usage records for long."}
      - alert: TyrModelsWithoutPrice
        expr: tyr_catalogue_unpriced_models > 0
        for: 10m
        annotations: {summary: "Models are not served because their price is unknown."}
      - alert: TyrPriceListOld
        expr: time() - (tyr_catalogue_fetched_timestamp_seconds > 0) > 3 * 86400
        annotations: {summary: "The price list is older than three days."}
      - alert: TyrModelRetires
        expr: tyr_model_retirement_timestamp_seconds - time() < 14 * 86400
        annotations: {summary: "The vendor of {{ $labels.provider }}/{{ $labels.model }} retires it within two weeks."}
      - alert: TyrCountersNotStored
        expr: tyr_cluster_flush_lag_seconds > 30
        for: 5m
        annotations: {summary: "Postgres does not accept counters."}
      - alert: TyrSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(tyr_overhead_seconds_bucket[5m]))) > 0.005
        for: 10m
        annotations: {summary: "Tyr adds more than 5 ms to one request in a hundred."}
      - alert: TyrAdminTokensGuessed
        expr: increase(tyr_admin_auth_failures_total[5m]) > 10
        annotations: {summary: "Somebody guesses admin tokens."}
      - alert: TyrPanics
        expr: increase(tyr_panics_total[5m]) > 0
        annotations: {summary: "A bug in Tyr. Please report it with the log."}
