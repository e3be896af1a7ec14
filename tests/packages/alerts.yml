rule_files: [../../packaging/alerts.yml]
tests:
  - name: a backlog alerts unless delivery is paused, and a critical problem alerts after a minute
    interval: 1m
    input_series:
      - {series: 'tallyman_queue_oldest_age_seconds{instance="stuck"}', values: 0+60x30}
      - {series: 'tallyman_sinks_paused{instance="stuck"}', values: 0+0x30}
      - {series: 'tallyman_queue_oldest_age_seconds{instance="paused"}', values: 0+60x30}
      - {series: 'tallyman_sinks_paused{instance="paused"}', values: 1+0x30}
      - {series: 'tallyman_pipeline_lag_seconds{instance="stuck"}', values: 3600+60x30}
      - {series: 'tallyman_pipeline_lag_seconds{instance="paused"}', values: 3600+60x30}
      - {series: 'tallyman_problem{instance="broken",code="store_poisoned",critical="true"}', values: _x29 1 1}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TallymanEventsDelayed",instance="stuck"}', value: 1}
          - {labels: '{alertname="TallymanPipelineDelayed",instance="stuck"}', value: 1}
          - {labels: '{alertname="TallymanCriticalProblem",instance="broken"}', value: 1}
  - name: a shrinking disk, a stopped engine and a listed problem alert, but a steady disk does not
    interval: 1m
    input_series:
      - {series: 'tallyman_disk_free_bytes{instance="filling"}', values: 2000-1x120}
      - {series: 'tallyman_disk_size_bytes{instance="filling"}', values: 10000+0x120}
      - {series: 'tallyman_disk_free_bytes{instance="steady"}', values: 2000+0x120}
      - {series: 'tallyman_disk_size_bytes{instance="steady"}', values: 10000+0x120}
      - {series: 'tallyman_engine_down{instance="down"}', values: 1+0x120}
      - {series: 'tallyman_problem{instance="parked",code="files_parked",critical="false"}', values: 1+0x120}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="TallymanDiskFilling",instance="filling"}', value: 1}
          - {labels: '{alertname="TallymanEngineDown",instance="down"}', value: 1}
          - {labels: '{alertname="TallymanProblem",instance="parked"}', value: 1}
