use std::time::Duration;

use super::*;
use crate::{EvictionHard, ShutdownGrace};

fn read(fields: &str) -> Result<Settings> {
    Settings::from_yaml(&format!("apiVersion: {API_VERSION}\nkind: {KIND}\n{fields}"))
}

/// A `KubeletConfiguration` as kubeadm writes it on a node.
const KUBEADM: &str = "\
authentication:
  anonymous: {enabled: false}
  webhook: {cacheTTL: 0s, enabled: true}
  x509: {clientCAFile: /etc/kubernetes/pki/ca.crt}
authorization:
  mode: Webhook
  webhook: {cacheAuthorizedTTL: 0s, cacheUnauthorizedTTL: 0s}
cgroupDriver: systemd
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix:///var/run/containerd/containerd.sock
cpuManagerReconcilePeriod: 0s
crashLoopBackOff: {}
evictionPressureTransitionPeriod: 0s
fileCheckFrequency: 0s
healthzBindAddress: 127.0.0.1
healthzPort: 10248
httpCheckFrequency: 0s
imageMaximumGCAge: 0s
imageMinimumGCAge: 0s
logging: {flushFrequency: 0, options: {json: {infoBufferSize: \"0\"}, text: {infoBufferSize: \"0\"}}, verbosity: 0}
memorySwap: {}
nodeStatusReportFrequency: 0s
nodeStatusUpdateFrequency: 0s
resolvConf: /run/systemd/resolve/resolv.conf
rotateCertificates: true
runtimeRequestTimeout: 0s
shutdownGracePeriod: 0s
shutdownGracePeriodCriticalPods: 0s
staticPodPath: /etc/kubernetes/manifests
streamingConnectionIdleTimeout: 0s
syncFrequency: 0s
volumeStatsAggPeriod: 0s
";

#[test]
fn kubelet_config_from_kubeadm_is_accepted() {
    let settings = read(KUBEADM).unwrap();
    let ignored: Vec<&str> = settings.ignored().iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(ignored, ["healthzBindAddress", "healthzPort"]);
    assert_eq!(settings.client_ca_file, Some("/etc/kubernetes/pki/ca.crt".into()));
    assert_eq!(settings.cgroup_driver, CgroupDriver::Systemd);
    assert_eq!(settings.runtime_endpoint.as_deref(), Some("unix:///var/run/containerd/containerd.sock"));
    let config = settings.agent;
    assert!(config.webhook_auth && config.container_log_links.is_some());
    assert!(settings.rotate_certificates && config.shutdown_grace.is_none());
    assert_eq!(config.static_pod_path, Some("/etc/kubernetes/manifests".into()));
    assert_eq!(config.cluster_dns, ["10.96.0.10".parse::<IpAddr>().unwrap()]);
    let default = Config::default();
    let times = [config.status_check, config.relist, config.file_check];
    assert_eq!(times, [default.status_check, default.relist, default.file_check]);
}

#[test]
fn kubelet_config_fields_map_to_settings() {
    let settings = read(
        "address: '::'\nport: 10260\nmaxPods: 20\nnodeStatusUpdateFrequency: 1m30s\nnodeLeaseDurationSeconds: 80\n\
         kubeReserved: {cpu: 100m, memory: 1Gi, pid: '100'}\nsystemReserved: {cpu: '1', ephemeral-storage: 1Gi}\n\
         containerLogMaxSize: 50Mi\nimageGCHighThresholdPercent: 90\nevictionHard: {memory.available: 200Mi}\n\
         evictionSoft: {memory.available: 500Mi}\nevictionSoftGracePeriod: {memory.available: 30s}\n\
         registerWithTaints: [{key: a, value: b, effect: NoSchedule}]\nserverTLSBootstrap: true\n\
         shutdownGracePeriodByPodPriority:\n- {priority: 100, shutdownGracePeriodSeconds: 20}\n- {priority: 0, shutdownGracePeriodSeconds: 10}\n",
    );
    let settings = settings.unwrap();
    let config = &settings.agent;
    assert_eq!(settings.address, Some("[::]:10260".parse().unwrap()));
    assert_eq!((config.kubelet_port, config.max_pods), (10260, 20));
    let seconds = [config.status_check, config.status_report, config.lease_renew].map(|time| time.as_secs());
    assert_eq!(seconds, [90, 90, 20]);
    let reserved = [config.reserved.cpu_millis, config.reserved.memory_bytes, config.reserved.disk_bytes];
    assert_eq!(reserved, [1100, 1 << 30, 1 << 30]);
    assert_eq!((config.container_log_max_size, config.image_gc_high_percent), (50 << 20, 90));
    assert_eq!(config.eviction_hard, "memory.available<200Mi".parse().unwrap());
    assert_eq!((config.taints.len(), settings.rotate_server_certificates), (1, true));
    let seconds = Duration::from_secs;
    let grace = ShutdownGrace::by_priority([(0, seconds(10)), (100, seconds(20))]);
    assert_eq!(config.shutdown_grace, grace);
    assert_eq!(read("enableServer: false").unwrap().address, None);
    assert!(
        read("mergeDefaultEvictionSettings: true").unwrap().agent.eviction_hard == EvictionHard::default()
    );
    let merged = read("mergeDefaultEvictionSettings: true\nevictionHard: {memory.available: 100Mi}");
    assert_eq!(merged.unwrap().agent.eviction_hard, EvictionHard::default());
}

#[test]
fn kubelet_config_sets_cgroup_options() {
    let text = "podPidsLimit: 100\ncgroupRoot: /a/\nsingleProcessOOMKill: true\noomScoreAdj: 0\nenforceNodeAllocatable: []\n\
        kubeReserved: {pid: '7'}\nsystemReserved: {pid: 1k}";
    let config = read(text).unwrap().agent;
    assert_eq!(
        (config.pod_pids_limit, config.reserved_pids, config.oom_score_adj),
        (Some(100), 1007, Some(0))
    );
    assert_eq!((config.single_process_oom_kill, config.enforce_allocatable), (true, false));
    assert_eq!(config.cgroup_path("/kubepods"), "/a/kubepods");
}

#[test]
fn kubelet_config_sets_resource_policies() {
    let text = "cpuManagerPolicy: static\nreservedSystemCPUs: 0,4-5\nkubeReserved: {cpu: 100m}\n\
        cpuManagerPolicyOptions: {full-pcpus-only: 'true', strict-cpu-reservation: 'false'}\n\
        memoryManagerPolicy: Static\nreservedMemory: [{numaNode: 1, limits: {memory: 100Mi}}]\n\
        topologyManagerPolicy: single-numa-node\ntopologyManagerScope: pod\n\
        topologyManagerPolicyOptions: {max-allowable-numa-nodes: '12'}\n\
        memorySwap: {swapBehavior: LimitedSwap}\nmemoryReservationPolicy: TieredReservation";
    let settings = read(text).unwrap();
    assert_eq!(settings.ignored(), []);
    let Config { reserved, resource_policies: policies, .. } = settings.agent;
    assert_eq!((reserved.cpu_millis, &policies.reserved_cpus), (3000, &[0, 4, 5].into()));
    assert_eq!((policies.full_cores_only, policies.strict_cpu_reservation), (true, false));
    assert_eq!((policies.max_numa_nodes, &policies.reserved_memory), (12, &[(1, 100 << 20)].into()));
    let names = serde_json::json!([
        policies.topology_manager,
        policies.topology_scope,
        policies.swap,
        policies.memory_reservation
    ]);
    assert_eq!(names, serde_json::json!(["single-numa-node", "pod", "LimitedSwap", "TieredReservation"]));
    let unused = read("cpuManagerPolicyOptions: {full-pcpus-only: 'true'}").unwrap();
    assert_eq!(unused.ignored()[0].0, "cpuManagerPolicyOptions");
}

#[test]
fn kubelet_config_rejects_unsupported_values_by_field_name() {
    for (text, expected) in [
        ("cpuManagerPolicy: static", "cpuManagerPolicy: static needs reservedSystemCPUs"),
        ("cpuManagerPolicy: dynamic", "cpuManagerPolicy: unknown variant `dynamic`"),
        ("cpuManagerPolicy: static\ncpuManagerPolicyOptions: {align-by-socket: 'true'}", "alpha option"),
        ("cpuManagerPolicy: static\ncpuManagerPolicyOptions: {full-pcpus-only: 'si'}", "not true or false"),
        ("reservedSystemCPUs: 3-1", "reservedSystemCPUs"),
        ("memoryManagerPolicy: Static", "needs reservedMemory"),
        ("reservedMemory: [{numaNode: 0, limits: {cpu: '1'}}]", "cannot reserve \"cpu\""),
        ("memorySwap: {swapBehavior: UnlimitedSwap}", "memorySwap"),
        ("cpuCFSQuota: false", "cpuCFSQuota: false is not supported"),
        ("enforceNodeAllocatable: [pods, kube-reserved]", "enforceNodeAllocatable"),
        ("cpuCFSQuotaPeriod: 2s", "cpu_cfs_quota_period: must be between 1 ms and 1 s"),
        ("cgroupRoot: a", "cgroup_root"),
        ("staticPodURL: http://x", "static pods are read only from a directory"),
        ("registerNode: false", "registerNode"),
        ("syncFrequency: -1s", "syncFrequency must not be negative"),
        ("kubeReserved: {cpu: lots}", "kubeReserved: \"lots\" is not a quantity"),
        ("kubeReserved: {gpu: '1'}", "cannot reserve \"gpu\""),
        ("containerLogMaxFiles: 1", "container_log_max_files"),
        ("imagePullCredentialsVerificationPolicy: Never", "imagePullCredentialsVerificationPolicy"),
        ("imageServiceEndpoint: unix:///x", "imageServiceEndpoint"),
        ("shutdownGracePeriod: 100ms", "shutdownGracePeriod 100ms must be either zero or otherwise >= 1 sec"),
        (
            "shutdownGracePeriod: 1s\nshutdownGracePeriodByPodPriority: [{priority: 0, shutdownGracePeriodSeconds: 1}]",
            "Cannot specify both",
        ),
    ] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    for text in
        ["podPidsLimit: -1", "cpuManagerPolicy: none", "runOnce: false", "enforceNodeAllocatable: [pods]"]
    {
        assert_eq!(read(text).unwrap().ignored(), [], "{text}");
    }
    assert_eq!(read("maxPod: 7").unwrap().ignored(), [("maxPod".to_owned(), "there is no such field")]);
}

#[test]
fn kubelet_config_sets_maximum_image_age_and_restart_period() {
    let config =
        read("imageMaximumGCAge: 1h\ncrashLoopBackOff: {maxContainerRestartPeriod: 2s}").unwrap().agent;
    assert_eq!(config.image_gc_max_age, Some(Duration::from_secs(3600)));
    assert_eq!(config.max_container_restart_period, Duration::from_secs(2));
}
