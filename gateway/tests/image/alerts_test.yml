# For `promtool test rules`: every alert of docker/prometheus/alerts.yml fires while its cause lasts, and ends with it.
rule_files: [../../../docker/prometheus/alerts.yml]
evaluation_interval: 5m

tests:
  - interval: 1m
    input_series: # 20 minutes of trouble, then none
      - {series: 'up{job="tyr"}', values: "0x20 1x40"}
      - {series: 'tyr_conditions{reason="draining"}', values: "1x20 stale"}
      - {series: 'tyr_conditions{reason="store"}', values: "1x20 stale"}
      - {series: 'tyr_conditions{reason="clock_skew"}', values: "1x20 stale"}
      - {series: 'tyr_overhead_seconds_bucket{le="0.005"}', values: "0x20 0+60x40"}
      - {series: 'tyr_overhead_seconds_bucket{le="0.01"}', values: "0+60x60"}
      - {series: 'tyr_overhead_seconds_bucket{le="+Inf"}', values: "0+60x60"}
      - {series: 'tyr_requests_total{status="200",end="upstream_error"}', values: "0+9x20 180x40"}
      - {series: tyr_panics_total, values: "0+1x20 20x40"}
      - {series: tyr_model_retirement_timestamp_seconds, values: "86400x20 1e9x40"}
      - {series: 'tyr_refusals_total{reason="overloaded"}', values: "0+9x20 180x40"}
      - {series: 'tyr_budget_used_ratio{limit="half"}', values: "0.6x20 0x40"}
      - {series: 'tyr_budget_used_ratio{limit="nearly"}', values: "0.9x20 0x40"}
      - {series: tyr_catalogue_unpriced_models, values: "1x20 0x40"}
      - {series: tyr_usage_records_lost_total, values: "0+1x20 20x40"}
      - {series: tyr_usage_waiting_bytes, values: "2e9x20 0x40"}
      - {series: tyr_admin_auth_failures_total, values: "0+20x20 400x40"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="TyrAdminTokensGuessed"}', value: 1}
          - {labels: '{alertname="TyrAnswersBreakOff"}', value: 1}
          - {labels: '{alertname="TyrBudgetHalfSpent"}', value: 1}
          - {labels: '{alertname="TyrBudgetNearlySpent"}', value: 1}
          - {labels: '{alertname="TyrCondition"}', value: 1}
          - {labels: '{alertname="TyrModelRetires"}', value: 1}
          - {labels: '{alertname="TyrModelsWithoutPrice"}', value: 1}
          - {labels: '{alertname="TyrNodeGone"}', value: 1}
          - {labels: '{alertname="TyrNotReady"}', value: 1}
          - {labels: '{alertname="TyrOverloaded"}', value: 1}
          - {labels: '{alertname="TyrPanic"}', value: 1}
          - {labels: '{alertname="TyrSlow"}', value: 1}
          - {labels: '{alertname="TyrUrgentCondition"}', value: 1}
          - {labels: '{alertname="TyrUsageRecordsLost"}', value: 1}
          - {labels: '{alertname="TyrUsageRecordsWait"}', value: 1}
      - {expr: ALERTS, eval_time: 40m, exp_samples: []}

  - interval: 1h
    input_series: # fetched at the start, and once more after 80 hours
      - {series: tyr_catalogue_fetched_timestamp_seconds, values: "1x79 288000x10"}
    alert_rule_test:
      - {alertname: TyrPricesOld, eval_time: 70h, exp_alerts: []}
      - eval_time: 79h
        alertname: TyrPricesOld
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: "The price list of  is 3d 6h 59m 59s old"
              runbook_url: docs/runbook.md#a-model-has-no-price-or-is-being-retired
      - {alertname: TyrPricesOld, eval_time: 81h, exp_alerts: []}
