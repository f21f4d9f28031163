# Run by `promtool test rules`. In each test, the instance `bad` has the fault, and the others have none.
rule_files: [../docs/operating/alerts.yaml]
evaluation_interval: 1m
tests:
- name: a machine is down
  interval: 1m
  input_series:
  - {series: 'up{job="cluster-machine",instance="bad"}', values: 0x10}
  - {series: 'up{job="cluster-machine",instance="restarted"}', values: 1x7 0 0 0}
  alert_rule_test:
  - eval_time: 10m
    alertname: ClusterMachineDown
    exp_alerts:
    - exp_labels: {job: cluster-machine, instance: bad, severity: critical}
      exp_annotations: {summary: 'bad does not report its health. Run `cluster status` there.'}

- name: conditions fire by severity, and end
  interval: 1m
  input_series:
  - {series: 'cluster_health_condition{instance="bad",reason="DiskFull",severity="error"}', values: 1x10 0x10}
  - {series: 'cluster_health_condition{instance="bad",reason="BuildSkew",severity="warning"}', values: 1x20}
  - {series: 'cluster_health_condition{instance="good",reason="DiskFull",severity="error"}', values: 0x20}
  alert_rule_test:
  - eval_time: 5m
    alertname: ClusterMachineError
    exp_alerts:
    - exp_labels: {instance: bad, reason: DiskFull, severity: critical}
      exp_annotations: {summary: 'bad has the fault DiskFull. `cluster status` prints the cause and the remedy.'}
  - {eval_time: 12m, alertname: ClusterMachineError}
  - eval_time: 20m
    alertname: ClusterMachineWarning
    exp_alerts:
    - exp_labels: {instance: bad, reason: BuildSkew, severity: warning}
      exp_annotations: {summary: 'bad warns of BuildSkew. `cluster status` prints the cause and the remedy.'}

- name: no backup has ever succeeded
  interval: 1m
  input_series:
  - {series: 'cluster_backup_last_success_timestamp_seconds{instance="bad"}', values: 0x60}
  - {series: 'cluster_backup_interval_seconds{instance="bad"}', values: 600x60}
  - {series: 'cluster_backup_last_success_timestamp_seconds{instance="good"}', values: 0+60x60}
  - {series: 'cluster_backup_interval_seconds{instance="good"}', values: 600x60}
  - {series: 'cluster_backup_last_success_timestamp_seconds{instance="disabled"}', values: 0x60}
  - {series: 'cluster_backup_interval_seconds{instance="disabled"}', values: 0x60}
  alert_rule_test:
  - eval_time: 1h
    alertname: ClusterBackupTooOld
    exp_alerts:
    - exp_labels: {instance: bad, severity: critical}
      exp_annotations: {summary: 'bad has no recent backup. Run `cluster backup` there to see why.'}

- name: a certificate expires soon
  interval: 1m
  input_series:
  - {series: 'cluster_certificate_expiration_timestamp_seconds{instance="bad",file="pki/apiserver.crt"}', values: 864000x20}
  - {series: 'cluster_certificate_expiration_timestamp_seconds{instance="good",file="pki/ca.crt"}', values: 8640000x20}
  alert_rule_test:
  - eval_time: 20m
    alertname: ClusterCertificateExpiring
    exp_alerts:
    - exp_labels: {instance: bad, file: pki/apiserver.crt, severity: warning}
      exp_annotations: {summary: 'pki/apiserver.crt on bad expires within 30 days. See `cluster certificate check`.'}

- name: the store keeps growing
  interval: 1m
  input_series:
  - {series: 'cluster_store_size_bytes{instance="bad"}', values: 600+1x90}
  - {series: 'cluster_store_quota_bytes{instance="bad"}', values: 1000x90}
  - {series: 'cluster_store_size_bytes{instance="steady"}', values: 600x90}
  - {series: 'cluster_store_quota_bytes{instance="steady"}', values: 1000x90}
  alert_rule_test:
  - eval_time: 90m
    alertname: ClusterStoreFillingUp
    exp_alerts:
    - exp_labels: {instance: bad, severity: warning}
      exp_annotations: {summary: 'The store on bad will reach its quota within a day. Delete objects, or raise --store-quota.'}
