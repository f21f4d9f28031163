//! The table of known faults.

use std::time::Duration;

use crate::host::severity::Severity;

/// The fixed properties of a [`Reason`].
pub(crate) struct ReasonRow {
    pub(crate) name: &'static str,
    /// The part of the machine that the fault affects.
    pub(crate) part: &'static str,
    pub(crate) severity: Severity,
    /// How long the fault must last before the process announces it, so that a restart or an upgrade raises no alarm.
    pub(crate) grace: Duration,
    /// The advice for the operator.
    pub(crate) remedy: &'static str,
}

/// Defines [`Reason`] from rows of the form `Name: part, severity, grace period in seconds, remedy;`.
macro_rules! reasons {
    ($($name:ident: $part:literal, $severity:ident, $grace_seconds:literal, $remedy:literal;)+) => {
        /// A kind of fault. Its name is the reason of its condition, of its Event and of its metric.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Reason {
            $($name),+
        }

        impl Reason {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),+];

            pub(crate) fn row(self) -> ReasonRow {
                match self {
                    $(Self::$name => ReasonRow {
                        name: stringify!($name),
                        part: $part,
                        severity: Severity::$severity,
                        grace: Duration::from_secs($grace_seconds),
                        remedy: $remedy,
                    }),+
                }
            }
        }
    };
}

reasons! {
    ProcessStopped: "process", Error, 0, "start it; if it fails, see `journalctl -u cluster` and `cluster doctor`";
    ProcessNotReady: "process", Error, 0, "wait; if that does not help, see `journalctl -u cluster`";
    ForeignCluster: "identity", Error, 0,
        "bring this machine's cluster back, or check the store's disk, --store and --etcd-prefix; its containers keep running";
    NodeHeldByOtherMachine: "identity", Error, 0,
        "stop the other machine first; on a clone, run `cluster uninstall --force` and join with another --node-name";
    DiskFull: "disk", Error, 0, "free space there, or enlarge the file system; writes resume by themselves";
    DiskReadOnly: "disk", Error, 0, "look for disk errors in `dmesg`, repair the file system, and restart";
    VolumeDiskUnwritable: "disk", Warning, 0, "free space there; if it is read-only, look for disk errors in `dmesg`";
    StoreUnavailable: "store", Error, 30, "see `journalctl -u cluster` and DATA_DIR/logs/kube-system_etcd-*";
    StoreWritesFailing: "store", Error, 0, "free space on its disk; after any other disk error, repair the disk and restart";
    StoreCorrupt: "store", Error, 0,
        "if other control plane nodes have a quorum, `cluster leave --force` and join again; otherwise `cluster restore` a backup";
    StoreUnreadable: "store", Error, 0,
        "try `cluster backup` before any restart, and check the disk; then `cluster leave --force` and join again if other control plane nodes have a quorum, or else `cluster restore`";
    StoreQuotaExceeded: "store", Error, 10, "delete objects, or raise --store-quota";
    StoreNearQuota: "store", Warning, 60, "delete objects, or raise --store-quota";
    NamespaceFull: "store", Warning, 10, "delete objects in that namespace, or add memory";
    QuorumLost: "store", Error, 30, "start the other control plane nodes; if they are lost for good, `cluster recover`";
    MemberUnreachable: "store", Error, 60,
        "start that machine, and check its ports 2379 and 2380; if it is gone, `kubectl delete node` removes its member";
    BackupFailed: "backup", Error, 0, "check --backup-dir, the space there, and any S3 settings; `cluster backup` tests them";
    BackupExpiryFailed: "backup", Warning, 0, "allow the credentials to list and delete objects in the bucket";
    BackupStale: "backup", Error, 600, "run `cluster backup` to see why none is taken";
    CertificateInvalid: "certificates", Error, 10,
        "check the clock; a running cluster renews what it issued; replace your own, or delete it and restart; restore a CA from a backup";
    CertificateExpirationWarning: "certificates", Error, 10,
        "a running cluster renews what it issued, or its log says why it cannot; replace your own, or delete it and restart";
    CertificateRenewalFailed: "certificates", Error, 0, "make sure that DATA_DIR/pki is writable and has the CAs' keys";
    CertificateNameMissing: "certificates", Error, 0, "issue it again with these names, or delete it and its key and restart";
    CertificateUntrusted: "certificates", Error, 0, "sign it with pki/ca.key, or delete it and its key and restart";
    ApiServerUnreachable: "api-server", Error, 60,
        "run `cluster status` on a control plane node, and check the route and the firewall to the API server's port";
    ApiServerNotReady: "api-server", Error, 60, "see `kubectl get --raw '/readyz?verbose'` and the API server's log";
    CredentialsRejected: "api-server", Error, 10,
        "check the clock; on a worker, stop `cluster` and run what `cluster token create --print-join-command` prints on a control plane node";
    // The grace period outlasts the minute for which a component that has recovered still counts as crashing.
    ComponentCrashing: "control-plane", Error, 120, "see its log under DATA_DIR/logs, and check the flags that it was given";
    ComponentNotReady: "control-plane", Error, 120, "see `kubectl describe pod -n kube-system`, and its manifest in DATA_DIR/manifests";
    LeaderMissing: "control-plane", Error, 60,
        "on the control plane nodes, check that component's manifest in DATA_DIR/manifests, its log in DATA_DIR/logs, and `journalctl -u cluster`";
    MemberWithoutNode: "control-plane", Error, 120,
        "restart `cluster` on that machine, or `cluster leave` there; if it is gone, run `etcdctl member remove ID` in an etcd pod";
    NodeWithoutMember: "control-plane", Warning, 120,
        "`cluster leave --force` there and join again; if it is gone, `kubectl delete node`; if it is a worker, remove its control-plane label";
    VersionSkew: "control-plane", Error, 90,
        "run the same build on all control plane nodes, and restart `cluster` on those with the older version";
    BuildSkew: "control-plane", Warning, 3600, "install the new binary on each machine, and run `cluster upgrade`";
    SettingsRejected: "settings", Error, 0,
        "correct the value on this machine and restart it, or remove the cause and run `cluster rollout --retry` there";
    SettingInvalid: "settings", Warning, 0, "correct the value, and restart; until then it has the effect that it had";
    ConfigEmpty: "settings", Warning, 0, "restore the file and restart; to reset the settings instead, delete it";
    AddonFailed: "addons", Error, 10, "correct or remove the manifest; nothing is pruned until then";
    AddonNotPruned: "addons", Warning, 0,
        "delete the object, or keep it with `kubectl annotate KIND NAME cluster.local/keep=true`";
    NodeNotRegistered: "node", Error, 60, "restart `cluster` on that machine; its log says why it cannot register";
    NodeNotReady: "node", Error, 120, "run `cluster status` on that machine; if it is gone, `kubectl delete node`";
    KubeletUnreachable: "node", Error, 0,
        "check that `cluster` runs there, and open its TCP port 10250 to the control plane nodes; behind NAT, use `cluster join --node-tunnel`";
    ClockSkew: "node", Error, 0, "run `timedatectl set-ntp true` on all machines, or install chrony";
    NodeTunnelDown: "node", Warning, 60, "let the node reach the advertised address of every API server, and upgrade those first";
    DiskPressure: "node", Error, 0, "free space on the data directory's disk, or lower --eviction-hard";
    VolumesFillDisk: "node", Error, 0,
        "free space on the data directory's disk, or delete the claim with its pods, or its namespace; while the node takes new pods, expanding the claim lets its pods go on";
    MemoryPressure: "node", Error, 0, "give pods memory limits, move some to other nodes, or add memory";
    PIDPressure: "node", Error, 0, "find the pod that leaks processes, or raise kernel.pid_max";
    HttpPortTaken: "ingress", Warning, 0, "stop the program that has the port and restart, or change --ingress-http-port";
    HttpsPortTaken: "ingress", Warning, 0, "stop the program that has the port and restart, or change --ingress-https-port";
    IngressUnserved: "ingress", Error, 0, "free the port on one machine and restart it, or change the port";
    DnsFailing: "dns", Error, 0, "see `kubectl get endpointslices -n kube-system`, and check the firewall with `cluster doctor`";
    DnsWithoutPods: "dns", Warning, 0, "give the cluster --dns-pods";
    CniConfigUnused: "network", Warning, 0,
        "drain the node and pass --cni, or --cni-chaining for a plugin that extends a network; to keep ignoring it, pass --cni=false";
    OtherLoadBalancer: "load-balancer", Warning, 0,
        "give the cluster --disable load-balancer; or stop the other one, and take the address back with `kubectl patch service NAME --subresource status -p '{\"status\": {\"loadBalancer\": null}}'`";
    VirtualIpConflict: "virtual-ip", Error, 0,
        "give that host another address, or change --virtual-ip or --load-balancer-range";
    VolumeWithoutNode: "storage", Error, 0,
        "join a machine of that name with the data, or copy the data and run `cluster volume move`, or delete the claim";
    VolumePathConflict: "storage", Error, 0,
        "stop the volume's pods, put the data to keep at this machine's path, and run `cluster volume move VOLUME --to NODE` with this node";
    VolumeDirectoryShared: "storage", Error, 0,
        "stop `cluster` and run `cluster --clean`, copy the volumes to a new directory, and start with that as --local-storage-path";
    // This is only a warning, because a host that drops ICMP fails the probes while its pods work.
    PodNetworkDegraded: "network", Warning, 60, "open the ports that `cluster doctor` prints, or change --pod-network";
}

impl Reason {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.row().name == name)
    }

    /// Whether a machine's process looks for this fault. Only `cluster status` finds the others.
    pub(super) fn is_monitored(self) -> bool {
        !matches!(
            self,
            Self::StoreUnreadable
                | Self::KubeletUnreachable
                | Self::ClockSkew
                | Self::IngressUnserved
                | Self::OtherLoadBalancer
                | Self::VolumeWithoutNode
                | Self::NodeHeldByOtherMachine
        )
    }

    /// Returns the parts that cannot be observed during this fault.
    pub(super) fn hidden_parts(self) -> &'static [&'static str] {
        match self {
            Self::StoreUnavailable => &["store"],
            Self::ApiServerUnreachable | Self::CredentialsRejected | Self::ForeignCluster => {
                &["control-plane", "node", "network"]
            }
            _ => &[],
        }
    }
}
