rule_files: [../../packaging/alerts.yml]
tests:
  - name: a backlog alerts unless delivery is paused, and a disk error alerts at once
    interval: 1m
    input_series:
      - {series: 'tallyman_queue_oldest_age_seconds{instance="stuck"}', values: 0+60x30}
      - {series: 'tallyman_sinks_paused{instance="stuck"}', values: 0+0x30}
      - {series: 'tallyman_queue_oldest_age_seconds{instance="paused"}', values: 0+60x30}
      - {series: 'tallyman_sinks_paused{instance="paused"}', values: 1+0x30}
      - {series: 'tallyman_journal_poisoned{instance="broken"}', values: 0+0x30}
      - {series: 'tallyman_store_poisoned{instance="broken"}', values: 0+0x29 1}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TallymanEventsDelayed",instance="stuck"}', value: 1}
          - {labels: '{alertname="TallymanDiskError",instance="broken"}', value: 1}
