# Prometheus alert rules. TallymanDown expects the scrape job to be named "tallyman".
groups:
  - name: tallyman
    rules:
      - alert: TallymanDown
        expr: up{job="tallyman"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The server does not respond to scrapes.

      - alert: TallymanCriticalProblem
        expr: tallyman_problem{critical="true"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Data is lost, at risk or being refused: {{ $labels.code }}. Run tallyman status."

      - alert: TallymanProblem
        expr: tallyman_problem{critical="false"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The server needs operator action: {{ $labels.code }}. Run tallyman status for the remedy."

      - alert: TallymanDiskFilling
        expr: >
          tallyman_disk_free_bytes < 0.25 * tallyman_disk_size_bytes
          and predict_linear(tallyman_disk_free_bytes[6h], 3 * 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: At the current rate the disk is full within three days.

      - alert: TallymanEngineDown
        expr: tallyman_engine_down == 1 or increase(tallyman_engine_restarts_total[15m]) > 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The analytics engine is not running, does not respond, or keeps restarting. Run tallyman status.

      - alert: TallymanEventsDelayed
        expr: tallyman_queue_oldest_age_seconds > 900 unless tallyman_sinks_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Events have waited over 15 minutes for delivery. Run tallyman status.

      - alert: TallymanFilesDelayed
        expr: tallyman_files_oldest_age_seconds > 86400 unless tallyman_sinks_paused == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Files are overdue at their destination. Run tallyman deliveries.

      - alert: TallymanPipelineDelayed
        expr: tallyman_pipeline_lag_seconds > 3600 unless tallyman_sinks_paused == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A webhook or export is over an hour behind. Run tallyman pipeline list for each project.

      - alert: TallymanDelivererRestarting
        expr: increase(tallyman_deliverer_restarts_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: The file delivery process keeps failing. Check the log.

      - alert: TallymanBackgroundWorkFailing
        expr: increase(tallyman_background_failures_total[5m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Background work, such as sending persons or deleting a project, keeps failing. Check the log.

      - alert: TallymanUploadsFailing
        expr: increase(tallyman_artifact_failures_total[15m]) > 0 or increase(tallyman_artifact_low_space_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Uploads are failing. Check free disk space and the log.

      - alert: TallymanAcceptErrors
        expr: increase(tallyman_http_accept_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The server is out of file descriptors or memory.
