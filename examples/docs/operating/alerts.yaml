# Prometheus rules for the metrics that each machine serves at --maintenance-metrics-address. See monitoring.md.
groups:
- name: cluster-machine
  rules:
  - alert: ClusterMachineDown
    expr: up{job="cluster-machine"} == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.instance }} does not report its health. Run `cluster status` there.'
  - alert: ClusterMachineError
    expr: cluster_health_condition{severity="error"} == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.instance }} has the fault {{ $labels.reason }}. `cluster status` prints the cause and the remedy.'
  - alert: ClusterMachineWarning
    expr: cluster_health_condition{severity="warning"} == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.instance }} warns of {{ $labels.reason }}. `cluster status` prints the cause and the remedy.'
  # The first backup is taken five minutes after the start, and the metric is 0 until then.
  - alert: ClusterBackupTooOld
    expr: time() - cluster_backup_last_success_timestamp_seconds > 2 * (cluster_backup_interval_seconds > 0)
    for: 30m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.instance }} has no recent backup. Run `cluster backup` there to see why.'
  - alert: ClusterCertificateExpiring
    expr: cluster_certificate_expiration_timestamp_seconds - time() < 30 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.file }} on {{ $labels.instance }} expires within 30 days. See `cluster certificate check`.'
  - alert: ClusterStoreFillingUp
    expr: |
      predict_linear(cluster_store_size_bytes[6h], 86400) > cluster_store_quota_bytes
        and cluster_store_size_bytes > cluster_store_quota_bytes / 2
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: 'The store on {{ $labels.instance }} will reach its quota within a day. Delete objects, or raise --store-quota.'
