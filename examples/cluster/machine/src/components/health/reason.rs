//! The table of known faults.

use std::time::Duration;

use crate::host::severity::Severity;

/// The fixed properties of a [`Reason`].
pub(crate) struct ReasonRow {
    pub(crate) name: &'static str,
    pub(crate) part: Part,
    pub(crate) severity: Severity,
    /// How long the fault must last before the process announces it, so that a restart or an upgrade raises no alarm.
    pub(crate) grace: Duration,
    /// The advice for the operator.
    pub(crate) remedy: &'static str,
}

/// The part of a machine that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Addons,
    ApiServer,
    Backup,
    Certificates,
    ControlPlane,
    Disk,
    Dns,
    Identity,
    Ingress,
    LoadBalancer,
    Network,
    Node,
    Process,
    Settings,
    Storage,
    Store,
    VirtualIp,
}

impl Part {
    /// Returns the name that conditions and metrics use.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Addons => "addons",
            Self::ApiServer => "api-server",
            Self::Backup => "backup",
            Self::Certificates => "certificates",
            Self::ControlPlane => "control-plane",
            Self::Disk => "disk",
            Self::Dns => "dns",
            Self::Identity => "identity",
            Self::Ingress => "ingress",
            Self::LoadBalancer => "load-balancer",
            Self::Network => "network",
            Self::Node => "node",
            Self::Process => "process",
            Self::Settings => "settings",
            Self::Storage => "storage",
            Self::Store => "store",
            Self::VirtualIp => "virtual-ip",
        }
    }
}

/// Defines [`Reason`] from each variant's [`ReasonRow`], whose `name` is that of the variant. A macro keeps
/// [`Reason::ALL`] complete: the tracker would silently ignore a fault that is missing from it.
macro_rules! reasons {
    ($($name:ident { $($field:ident: $value:expr,)+ })+) => {
        /// A kind of fault. Its name is the reason of its condition, of its Event and of its metric.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Reason {
            $($name),+
        }

        impl Reason {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),+];

            pub(crate) fn row(self) -> ReasonRow {
                match self {
                    $(Self::$name => ReasonRow { name: stringify!($name), $($field: $value),+ }),+
                }
            }
        }
    };
}

reasons! {
    ProcessStopped {
        part: Part::Process,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "start it; if it fails, see `journalctl -u cluster` and `cluster doctor`",
    }
    ProcessNotReady {
        part: Part::Process,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "wait; if that does not help, see `journalctl -u cluster`",
    }
    ForeignCluster {
        part: Part::Identity,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "bring this machine's cluster back, or check the store's disk, --store and --etcd-prefix; \
            its containers keep running",
    }
    NodeHeldByOtherMachine {
        part: Part::Identity,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "stop the other machine first; \
            on a clone, run `cluster uninstall --force` and join with another --node-name",
    }
    DiskFull {
        part: Part::Disk,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "free space there, or enlarge the file system; writes resume by themselves",
    }
    DiskReadOnly {
        part: Part::Disk,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "look for disk errors in `dmesg`, repair the file system, and restart",
    }
    VolumeDiskUnwritable {
        part: Part::Disk,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "free space there; if it is read-only, look for disk errors in `dmesg`",
    }
    StoreUnavailable {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::from_secs(30),
        remedy: "see `journalctl -u cluster` and DATA_DIR/logs/kube-system_etcd-*",
    }
    StoreWritesFailing {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "free space on its disk; after any other disk error, repair the disk and restart",
    }
    StoreCorrupt {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "if other control plane nodes have a quorum, `cluster leave --force` and join again; \
            otherwise `cluster restore` a backup",
    }
    StoreUnreadable {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "try `cluster backup` before any restart, and check the disk; then `cluster leave --force` \
            and join again if other control plane nodes have a quorum, or else `cluster restore`",
    }
    StoreQuotaExceeded {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::from_secs(10),
        remedy: "delete objects, or raise --store-quota",
    }
    StoreNearQuota {
        part: Part::Store,
        severity: Severity::Warning,
        grace: Duration::from_secs(60),
        remedy: "delete objects, or raise --store-quota",
    }
    NamespaceFull {
        part: Part::Store,
        severity: Severity::Warning,
        grace: Duration::from_secs(10),
        remedy: "delete objects in that namespace, or add memory",
    }
    QuorumLost {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::from_secs(30),
        remedy: "start the other control plane nodes; if they are lost for good, `cluster recover`",
    }
    MemberUnreachable {
        part: Part::Store,
        severity: Severity::Error,
        grace: Duration::from_secs(60),
        remedy: "start that machine, and check its ports 2379 and 2380; \
            if it is gone, `kubectl delete node` removes its member",
    }
    BackupFailed {
        part: Part::Backup,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "check --backup-dir, the space there, and any S3 settings; `cluster backup` tests them",
    }
    BackupExpiryFailed {
        part: Part::Backup,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "allow the credentials to list and delete objects in the bucket",
    }
    BackupStale {
        part: Part::Backup,
        severity: Severity::Error,
        grace: Duration::from_secs(600),
        remedy: "run `cluster backup` to see why none is taken",
    }
    CertificateInvalid {
        part: Part::Certificates,
        severity: Severity::Error,
        grace: Duration::from_secs(10),
        remedy: "check the clock; a running cluster renews what it issued; \
            replace your own, or delete it and restart; restore a CA from a backup",
    }
    CertificateExpirationWarning {
        part: Part::Certificates,
        severity: Severity::Error,
        grace: Duration::from_secs(10),
        remedy: "a running cluster renews what it issued, or its log says why it cannot; \
            replace your own, or delete it and restart",
    }
    CertificateRenewalFailed {
        part: Part::Certificates,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "make sure that DATA_DIR/pki is writable and has the CAs' keys",
    }
    CertificateNameMissing {
        part: Part::Certificates,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "issue it again with these names, or delete it and its key and restart",
    }
    CertificateUntrusted {
        part: Part::Certificates,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "sign it with pki/ca.key, or delete it and its key and restart",
    }
    ApiServerUnreachable {
        part: Part::ApiServer,
        severity: Severity::Error,
        grace: Duration::from_secs(60),
        remedy: "run `cluster status` on a control plane node, \
            and check the route and the firewall to the API server's port",
    }
    ApiServerNotReady {
        part: Part::ApiServer,
        severity: Severity::Error,
        grace: Duration::from_secs(60),
        remedy: "see `kubectl get --raw '/readyz?verbose'` and the API server's log",
    }
    CredentialsRejected {
        part: Part::ApiServer,
        severity: Severity::Error,
        grace: Duration::from_secs(10),
        remedy: "check the clock; on a worker, stop `cluster` and run what \
            `cluster token create --print-join-command` prints on a control plane node",
    }
    ComponentCrashing {
        part: Part::ControlPlane,
        severity: Severity::Error,
        // This outlasts the minute for which a component that has recovered still counts as crashing.
        grace: Duration::from_secs(120),
        remedy: "see its log under DATA_DIR/logs, and check the flags that it was given",
    }
    ComponentNotReady {
        part: Part::ControlPlane,
        severity: Severity::Error,
        grace: Duration::from_secs(120),
        remedy: "see `kubectl describe pod -n kube-system`, and its manifest in DATA_DIR/manifests",
    }
    LeaderMissing {
        part: Part::ControlPlane,
        severity: Severity::Error,
        grace: Duration::from_secs(60),
        remedy: "on the control plane nodes, check that component's manifest in DATA_DIR/manifests, \
            its log in DATA_DIR/logs, and `journalctl -u cluster`",
    }
    MemberWithoutNode {
        part: Part::ControlPlane,
        severity: Severity::Error,
        grace: Duration::from_secs(120),
        remedy: "restart `cluster` on that machine, or `cluster leave` there; \
            if it is gone, run `etcdctl member remove ID` in an etcd pod",
    }
    NodeWithoutMember {
        part: Part::ControlPlane,
        severity: Severity::Warning,
        grace: Duration::from_secs(120),
        remedy: "`cluster leave --force` there and join again; if it is gone, `kubectl delete node`; \
            if it is a worker, remove its control-plane label",
    }
    VersionSkew {
        part: Part::ControlPlane,
        severity: Severity::Error,
        grace: Duration::from_secs(90),
        remedy: "run the same build on all control plane nodes, \
            and restart `cluster` on those with the older version",
    }
    BuildSkew {
        part: Part::ControlPlane,
        severity: Severity::Warning,
        grace: Duration::from_secs(3600),
        remedy: "install the new binary on each machine, and run `cluster upgrade`",
    }
    SettingsRejected {
        part: Part::Settings,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "correct the value on this machine and restart it, \
            or remove the cause and run `cluster rollout --retry` there",
    }
    SettingInvalid {
        part: Part::Settings,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "correct the value, and restart; until then it has the effect that it had",
    }
    ConfigEmpty {
        part: Part::Settings,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "restore the file and restart; to reset the settings instead, delete it",
    }
    AddonFailed {
        part: Part::Addons,
        severity: Severity::Error,
        grace: Duration::from_secs(10),
        remedy: "correct or remove the manifest; nothing is pruned until then",
    }
    AddonNotPruned {
        part: Part::Addons,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "delete the object, or keep it with `kubectl annotate KIND NAME cluster.local/keep=true`",
    }
    NodeNotRegistered {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::from_secs(60),
        remedy: "restart `cluster` on that machine; its log says why it cannot register",
    }
    NodeNotReady {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::from_secs(120),
        remedy: "run `cluster status` on that machine; if it is gone, `kubectl delete node`",
    }
    KubeletUnreachable {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "check that `cluster` runs there, and open its TCP port 10250 to the control plane nodes; \
            behind NAT, use `cluster join --node-tunnel`",
    }
    ClockSkew {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "run `timedatectl set-ntp true` on all machines, or install chrony",
    }
    NodeTunnelDown {
        part: Part::Node,
        severity: Severity::Warning,
        grace: Duration::from_secs(60),
        remedy: "let the node reach the advertised address of every API server, and upgrade those first",
    }
    DiskPressure {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "free space on the data directory's disk, or lower --eviction-hard",
    }
    VolumesFillDisk {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "free space on the data directory's disk, or delete the claim with its pods, \
            or its namespace; while the node takes new pods, expanding the claim lets its pods go on",
    }
    MemoryPressure {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "give pods memory limits, move some to other nodes, or add memory",
    }
    PIDPressure {
        part: Part::Node,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "find the pod that leaks processes, or raise kernel.pid_max",
    }
    HttpPortTaken {
        part: Part::Ingress,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "stop the program that has the port and restart, or change --ingress-http-port",
    }
    HttpsPortTaken {
        part: Part::Ingress,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "stop the program that has the port and restart, or change --ingress-https-port",
    }
    IngressUnserved {
        part: Part::Ingress,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "free the port on one machine and restart it, or change the port",
    }
    DnsFailing {
        part: Part::Dns,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "see `kubectl get endpointslices -n kube-system`, and check the firewall with `cluster doctor`",
    }
    DnsWithoutPods {
        part: Part::Dns,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "give the cluster --dns-pods",
    }
    CniConfigUnused {
        part: Part::Network,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "drain the node and pass --cni, or --cni-chaining for a plugin that extends a network; \
            to keep ignoring it, pass --cni=false",
    }
    OtherLoadBalancer {
        part: Part::LoadBalancer,
        severity: Severity::Warning,
        grace: Duration::ZERO,
        remedy: "give the cluster --disable load-balancer; or stop the other one, and take the address back \
            with `kubectl patch service NAME --subresource status -p '{\"status\": {\"loadBalancer\": null}}'`",
    }
    VirtualIpConflict {
        part: Part::VirtualIp,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "give that host another address, or change --virtual-ip or --load-balancer-range",
    }
    VolumeWithoutNode {
        part: Part::Storage,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "join a machine of that name with the data, or copy the data and run `cluster volume move`, \
            or delete the claim",
    }
    VolumeMissing {
        part: Part::Storage,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "mount the node's disk, or put the data back, or run `cluster volume restore` \
            if `cluster volume list --deleted` has the volume, or delete the claim",
    }
    VolumePathConflict {
        part: Part::Storage,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "stop the volume's pods, put the data to keep at this machine's path, \
            and run `cluster volume move VOLUME --to NODE` with this node",
    }
    VolumeDirectoryShared {
        part: Part::Storage,
        severity: Severity::Error,
        grace: Duration::ZERO,
        remedy: "stop `cluster` and run `cluster --clean`, copy the volumes to a new directory, \
            and start with that as --local-storage-path",
    }
    PodNetworkDegraded {
        part: Part::Network,
        // This is only a warning, because a host that drops ICMP fails the probes while its pods work.
        severity: Severity::Warning,
        grace: Duration::from_secs(60),
        remedy: "open the ports that `cluster doctor` prints, or change --pod-network",
    }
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
                | Self::VolumeMissing
                | Self::NodeHeldByOtherMachine
        )
    }

    /// Returns the parts that cannot be observed during this fault.
    pub(super) fn hidden_parts(self) -> &'static [Part] {
        match self {
            Self::StoreUnavailable => &[Part::Store],
            Self::ApiServerUnreachable | Self::CredentialsRejected | Self::ForeignCluster => {
                &[Part::ControlPlane, Part::Node, Part::Network]
            }
            _ => &[],
        }
    }
}
