//! The keys of `k3s server` and `k3s agent`, except those that work here as they are.

/// The advice for some entries of a k3s config file.
pub(super) struct Row {
    /// Each is `KEY`, `KEY=VALUE` for one value or component flag, or `KEY=*` for any refused value.
    pub(super) patterns: &'static [&'static str],
    /// What to do instead. `{}` stands for the value, so the row of a secret must not have it.
    pub(super) advice: &'static str,
}

pub(super) const KEYS: &[Row] = &[
    // Joining
    Row {
        patterns: &["server"],
        advice: "write `address: {}`, with the token and ca-hash from `cluster prepare` or \
                 `cluster token create`, and run `cluster join`",
    },
    Row {
        patterns: &["token=*"],
        advice: "k3s's tokens do not work here: `cluster prepare` or `cluster token create` makes one, and \
                 the first machine needs none",
    },
    Row {
        patterns: &["token-file", "agent-token", "agent-token-file", "cluster-secret"],
        advice: "remove it: `cluster prepare` writes a config file with a token for each role",
    },
    Row {
        patterns: &["cluster-init"],
        advice: "remove it: the first token for a control plane node turns replication on",
    },
    Row {
        patterns: &["cluster-reset"],
        advice: "remove it, and run `cluster recover` after a loss of quorum",
    },
    Row {
        patterns: &["cluster-reset-restore-path"],
        advice: "remove it: `cluster restore` restores this cluster's backups",
    },
    Row {
        patterns: &["lb-server-port", "disable-apiserver-lb"],
        advice: "remove it: a worker fails over between API servers without a local port",
    },
    // The API server
    Row { patterns: &["https-listen-port", "apiserver-port"], advice: "write `secure-port: {}`" },
    Row {
        patterns: &["advertise-port", "supervisor-port"],
        advice: "remove it: there is one port, which `secure-port: PORT` sets",
    },
    Row {
        patterns: &["bind-address", "apiserver-bind-address"],
        advice: "remove it: the API server listens on all addresses, so restrict it with a firewall; \
                 `advertise-address: IP` selects the one for clients",
    },
    Row {
        patterns: &["tls-san-security", "tls-san-security=false"],
        advice: "remove it: clients never add names to the certificate, so list them in `tls-san: [NAME]`",
    },
    Row {
        patterns: &["service-node-port-range"],
        advice: "add `kube-apiserver-arg: [service-node-port-range={}]`; the lowest port is 1",
    },
    Row {
        patterns: &["secrets-encryption", "secrets-encryption-provider"],
        advice: "remove it, and run `cluster encryption enable` once the cluster runs; the provider is \
                 secretbox",
    },
    Row { patterns: &["write-kubeconfig", "o"], advice: "write `kubeconfig: {}`" },
    Row {
        patterns: &["write-kubeconfig-mode", "write-kubeconfig-group"],
        advice: "remove it: `kubeconfig: ~USER/.kube/config` writes a file that USER owns, and \
                 `cluster kubeconfig create` one for another user",
    },
    Row {
        patterns: &["egress-selector-mode"],
        advice: "remove it, and write `node-tunnel: true` on workers that accept no connections",
    },
    // Components
    Row { patterns: &["disable=runtimes"], advice: "remove it, since no RuntimeClass is installed" },
    Row { patterns: &["no-deploy"], advice: "add `disable: [{}]`" },
    Row { patterns: &["disable-kube-proxy"], advice: "add `disable: [kube-proxy]`" },
    Row { patterns: &["disable-network-policy"], advice: "add `disable: [network-policy]`" },
    Row {
        patterns: &["disable-cloud-controller"],
        advice: "remove it; for your own cloud controller, add `kubelet-arg: [cloud-provider=external]` on \
                 every node",
    },
    Row {
        patterns: &["kube-cloud-controller-manager-arg", "kube-cloud-controller-arg"],
        advice: "remove it: no cloud controller is built in",
    },
    Row { patterns: &["kube-controller-arg"], advice: "rename it to kube-controller-manager-arg" },
    Row {
        patterns: &["disable-helm-controller", "helm-job-image", "helm-controller-arg"],
        advice: "remove it: there is no Helm controller, so use helm, or put the output of `helm template` \
                 into DATA_DIR/addons",
    },
    Row {
        patterns: &["disable-scheduler"],
        advice: "remove it: the scheduler always runs, and leaves pods with another schedulerName alone",
    },
    Row {
        patterns: &["disable-apiserver", "disable-controller-manager", "disable-etcd"],
        advice: "remove it: every control plane node runs all components; `store: etcd=URL` uses a separate \
                 etcd",
    },
    Row {
        patterns: &["disable-agent"],
        advice: "every machine is a node: keep pods off it with \
                 `node-taint: [node-role.kubernetes.io/control-plane:NoSchedule]`",
    },
    Row { patterns: &["default-local-storage-path"], advice: "write `local-storage-path: {}` on every node" },
    Row {
        patterns: &["servicelb-namespace"],
        advice: "remove it: `load-balancer-on-nodes: true` serves at the nodes' addresses, without pods",
    },
    // Networking
    Row { patterns: &["flannel-backend=vxlan"], advice: "write `pod-network: vxlan`" },
    Row { patterns: &["flannel-backend=host-gw"], advice: "write `pod-network: direct`" },
    Row {
        patterns: &["flannel-backend=wireguard-native", "flannel-backend=wireguard", "flannel-backend=ipsec"],
        advice: "write `pod-network: wireguard`",
    },
    Row {
        patterns: &["flannel-backend=none", "no-flannel"],
        advice: "write `pod-network: none`, and `cni: true` on every node",
    },
    Row {
        patterns: &["flannel-backend", "flannel-conf"],
        advice: "write `pod-network: MODE`, with auto, direct, vxlan, wireguard or none",
    },
    Row {
        patterns: &["flannel-cni-conf"],
        advice: "write `cni: true`, and put a configuration without flannel into /etc/cni/net.d",
    },
    Row { patterns: &["flannel-iface"], advice: "write `node-ip: IP`, with the address of {}" },
    Row {
        patterns: &["flannel-ipv6-masq"],
        advice: "remove it: traffic that leaves the cluster is always masqueraded",
    },
    Row {
        patterns: &["flannel-external-ip"],
        advice: "write `pod-network: wireguard`, and `node-external-ip: IP` on the nodes that have one",
    },
    Row {
        patterns: &["vpn-auth", "vpn-auth-file"],
        advice: "connect the host to the VPN yourself, and write `node-ip: IP` with its address there",
    },
    Row {
        patterns: &["cluster-dns"],
        advice: "remove it: DNS has the tenth address of service-cidr; for a server of your own, add \
                 `kubelet-arg: [cluster-dns={}]`",
    },
    Row { patterns: &["resolv-conf"], advice: "add `kubelet-arg: [resolv-conf={}]`" },
    // The store
    Row {
        patterns: &["datastore-endpoint"],
        advice: "for etcd, write `store: etcd=URL`; SQL and NATS are not supported, so remove it to use the \
                 embedded store",
    },
    Row { patterns: &["datastore-cafile"], advice: "write `etcd-cafile: {}`" },
    Row { patterns: &["datastore-certfile"], advice: "write `etcd-certfile: {}`" },
    Row { patterns: &["datastore-keyfile"], advice: "write `etcd-keyfile: {}`" },
    Row {
        patterns: &["etcd-arg", "kine-tls"],
        advice: "remove it: the embedded store takes only `store-quota: SIZE`",
    },
    Row {
        patterns: &["etcd-expose-metrics"],
        advice: "write `metrics-bind-address: 0.0.0.0`, which exposes the other components' metrics too",
    },
    // Backups
    Row { patterns: &["etcd-disable-snapshots"], advice: "write `backup-interval: 0s`" },
    Row {
        patterns: &["etcd-snapshot-schedule-cron"],
        advice: "write an interval, such as `backup-interval: 12h`",
    },
    Row {
        patterns: &["etcd-snapshot-retention", "etcd-s3-retention"],
        advice: "write `backup-retention: {}`, which applies on disk and in S3",
    },
    Row { patterns: &["etcd-snapshot-dir"], advice: "write `backup-dir: {}`" },
    Row { patterns: &["etcd-snapshot-compress"], advice: "remove it: backups are always compressed" },
    Row {
        patterns: &["etcd-snapshot-name"],
        advice: "remove it: backups are named after the node and the time",
    },
    Row {
        patterns: &["etcd-snapshot-reconcile-interval"],
        advice: "remove it: backups have no API objects, and `cluster backup` lists them with --list",
    },
    Row {
        patterns: &[
            "etcd-s3",
            "etcd-s3-endpoint",
            "etcd-s3-bucket",
            "etcd-s3-folder",
            "etcd-s3-bucket-lookup-type",
        ],
        advice: "write `backup-s3-url: https://ENDPOINT/BUCKET/FOLDER`",
    },
    Row { patterns: &["etcd-s3-insecure"], advice: "write `backup-s3-url: http://ENDPOINT/BUCKET/FOLDER`" },
    Row { patterns: &["etcd-s3-region"], advice: "write `backup-s3-region: {}`" },
    Row {
        patterns: &[
            "etcd-s3-access-key",
            "etcd-s3-secret-key",
            "etcd-s3-session-token",
            "etcd-s3-config-secret",
        ],
        advice: "set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and any AWS_SESSION_TOKEN in the environment",
    },
    Row {
        patterns: &["etcd-s3-endpoint-ca", "etcd-s3-skip-ssl-verify"],
        advice: "the endpoint is always verified: add its CA to the system's",
    },
    Row { patterns: &["etcd-s3-proxy"], advice: "set HTTPS_PROXY in the environment" },
    Row {
        patterns: &["etcd-s3-timeout"],
        advice: "remove it: the timeout is fixed, and a failed upload is retried",
    },
    // The node
    Row { patterns: &["with-node-id"], advice: "write a unique `node-name: NAME`" },
    Row {
        patterns: &["node-internal-dns", "node-external-dns"],
        advice: "remove it: a node reports only its name and its IP addresses",
    },
    Row {
        patterns: &["protect-kernel-defaults"],
        advice: "remove it: the kubelet neither checks nor changes those sysctls",
    },
    Row {
        patterns: &["kubelet-arg=root-dir"],
        advice: "remove it, since the kubelet's directory is DATA_DIR/kubelet",
    },
    Row { patterns: &["kubelet-arg=node-ip"], advice: "write `node-ip: IP`" },
    Row { patterns: &["kubelet-arg=node-labels"], advice: "write `node-label: [KEY=VALUE]`" },
    Row { patterns: &["kubelet-arg=hostname-override"], advice: "write `node-name: NAME`" },
    Row {
        patterns: &["kube-proxy-arg=proxy-mode"],
        advice: "remove it and any ipvs flags, since Services use nftables",
    },
    Row { patterns: &["prefer-bundled-bin"], advice: "remove it: no programs are bundled" },
    // Containers and images
    Row { patterns: &["container-runtime-endpoint"], advice: "write `runtime: cri={}`" },
    Row {
        patterns: &["docker"],
        advice: "remove it to use the embedded runtime, into which `cluster image load` copies Docker's \
                 images",
    },
    Row {
        patterns: &["image-service-endpoint"],
        advice: "remove it: images come from the container runtime",
    },
    Row { patterns: &["rootless"], advice: "write `runtime: rootless`" },
    Row { patterns: &["default-runtime"], advice: "remove it, and set runtimeClassName in the pods" },
    Row {
        patterns: &["selinux"],
        advice: "remove it: the embedded runtime does not label containers; for that, configure containerd \
                 and write `runtime: cri=SOCKET`",
    },
    Row {
        patterns: &["disable-selinux"],
        advice: "remove it: the embedded runtime does not label containers",
    },
    Row {
        patterns: &["snapshotter", "nonroot-devices"],
        advice: "the embedded runtime has no such setting: remove it, or configure containerd and write \
                 `runtime: cri=SOCKET`",
    },
    Row {
        patterns: &["pause-image", "system-default-registry", "airgap-extra-registry"],
        advice: "remove it: the built-in components pull no images",
    },
    Row {
        patterns: &["embedded-registry"],
        advice: "remove it: nodes do not share images, so name a mirror in registries.yaml",
    },
    Row {
        patterns: &["disable-default-registry-endpoint"],
        advice: "remove it: the registry itself is tried after its mirrors, unless a firewall blocks it",
    },
    // Logs and metrics
    Row { patterns: &["debug"], advice: "write `log-level: debug`" },
    Row {
        patterns: &["v", "vmodule"],
        advice: "write `log-level: LEVEL`, or set RUST_LOG for single modules",
    },
    Row {
        patterns: &["log", "l", "alsologtostderr"],
        advice: "remove it: the log goes to stderr, and under systemd to the journal",
    },
    Row {
        patterns: &["supervisor-metrics"],
        advice: "write `maintenance-metrics-address: 0.0.0.0:10263` for the machine's own metrics",
    },
    Row { patterns: &["enable-pprof"], advice: "remove it: there are no Go profiles" },
    // Short names
    Row {
        patterns: &["c", "d", "i", "s", "t"],
        advice: "use the long name: --config, data-dir, node-ip, address or token",
    },
];
