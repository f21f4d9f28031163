//! The keys of `k3s server` and `k3s agent`, except those that work here as they are.

/// Patterns, separated by spaces, with their advice. A pattern is `KEY`, `KEY=VALUE` for one value or component
/// flag, or `KEY=*` for any refused value. `{}` stands for the value, so the row of a secret must not have it.
pub(super) const KEYS: &[(&str, &str)] = &[
    // Joining
    (
        "server",
        "write `address: {}`, with the token and ca-hash from `cluster prepare` or `cluster token create`, and run `cluster join`",
    ),
    (
        "token=*",
        "k3s's tokens do not work here: `cluster prepare` or `cluster token create` makes one, and the first machine needs none",
    ),
    (
        "token-file agent-token agent-token-file cluster-secret",
        "remove it: `cluster prepare` writes a config file with a token for each role",
    ),
    ("cluster-init", "remove it: the first token for a control plane node turns replication on"),
    ("cluster-reset", "remove it, and run `cluster recover` after a loss of quorum"),
    ("cluster-reset-restore-path", "remove it: `cluster restore` restores this cluster's backups"),
    (
        "lb-server-port disable-apiserver-lb",
        "remove it: a worker fails over between API servers without a local port",
    ),
    // The API server
    ("https-listen-port apiserver-port", "write `secure-port: {}`"),
    ("advertise-port supervisor-port", "remove it: there is one port, which `secure-port: PORT` sets"),
    (
        "bind-address apiserver-bind-address",
        "remove it: the API server listens on all addresses, so restrict it with a firewall; `advertise-address: IP` selects the one for clients",
    ),
    (
        "tls-san-security tls-san-security=false",
        "remove it: clients never add names to the certificate, so list them in `tls-san: [NAME]`",
    ),
    (
        "service-node-port-range",
        "add `kube-apiserver-arg: [service-node-port-range={}]`; the lowest port is 1",
    ),
    (
        "secrets-encryption secrets-encryption-provider",
        "remove it, and run `cluster encryption enable` once the cluster runs; the provider is secretbox",
    ),
    ("write-kubeconfig o", "write `kubeconfig: {}`"),
    (
        "write-kubeconfig-mode write-kubeconfig-group",
        "remove it: `kubeconfig: ~USER/.kube/config` writes a file that USER owns, and `cluster kubeconfig create` one for another user",
    ),
    (
        "egress-selector-mode",
        "remove it, and write `node-tunnel: true` on workers that accept no connections",
    ),
    // Components
    ("disable=runtimes", "remove it, since no RuntimeClass is installed"),
    ("no-deploy", "add `disable: [{}]`"),
    ("disable-kube-proxy", "add `disable: [kube-proxy]`"),
    ("disable-network-policy", "add `disable: [network-policy]`"),
    (
        "disable-cloud-controller",
        "remove it; for your own cloud controller, add `kubelet-arg: [cloud-provider=external]` on every node",
    ),
    (
        "kube-cloud-controller-manager-arg kube-cloud-controller-arg",
        "remove it: no cloud controller is built in",
    ),
    ("kube-controller-arg", "rename it to kube-controller-manager-arg"),
    (
        "disable-helm-controller helm-job-image helm-controller-arg",
        "remove it: there is no Helm controller, so use helm, or put the output of `helm template` into DATA_DIR/addons",
    ),
    (
        "disable-scheduler",
        "remove it: the scheduler always runs, and leaves pods with another schedulerName alone",
    ),
    (
        "disable-apiserver disable-controller-manager disable-etcd",
        "remove it: every control plane node runs all components; `store: etcd=URL` uses a separate etcd",
    ),
    (
        "disable-agent",
        "every machine is a node: keep pods off it with `node-taint: [node-role.kubernetes.io/control-plane:NoSchedule]`",
    ),
    ("default-local-storage-path", "write `local-storage-path: {}` on every node"),
    (
        "servicelb-namespace",
        "remove it: `load-balancer-on-nodes: true` serves at the nodes' addresses, without pods",
    ),
    // Networking
    ("flannel-backend=vxlan", "write `pod-network: vxlan`"),
    ("flannel-backend=host-gw", "write `pod-network: direct`"),
    (
        "flannel-backend=wireguard-native flannel-backend=wireguard flannel-backend=ipsec",
        "write `pod-network: wireguard`",
    ),
    ("flannel-backend=none no-flannel", "write `pod-network: none`, and `cni: true` on every node"),
    (
        "flannel-backend flannel-conf",
        "write `pod-network: MODE`, with auto, direct, vxlan, wireguard or none",
    ),
    ("flannel-cni-conf", "write `cni: true`, and put a configuration without flannel into /etc/cni/net.d"),
    ("flannel-iface", "write `node-ip: IP`, with the address of {}"),
    ("flannel-ipv6-masq", "remove it: traffic that leaves the cluster is always masqueraded"),
    (
        "flannel-external-ip",
        "write `pod-network: wireguard`, and `node-external-ip: IP` on the nodes that have one",
    ),
    (
        "vpn-auth vpn-auth-file",
        "connect the host to the VPN yourself, and write `node-ip: IP` with its address there",
    ),
    (
        "cluster-dns",
        "remove it: DNS has the tenth address of service-cidr; for a server of your own, add `kubelet-arg: [cluster-dns={}]`",
    ),
    ("resolv-conf", "add `kubelet-arg: [resolv-conf={}]`"),
    // The store
    (
        "datastore-endpoint",
        "for etcd, write `store: etcd=URL`; SQL and NATS are not supported, so remove it to use the embedded store",
    ),
    ("datastore-cafile", "write `etcd-cafile: {}`"),
    ("datastore-certfile", "write `etcd-certfile: {}`"),
    ("datastore-keyfile", "write `etcd-keyfile: {}`"),
    ("etcd-arg kine-tls", "remove it: the embedded store takes only `store-quota: SIZE`"),
    (
        "etcd-expose-metrics",
        "write `metrics-bind-address: 0.0.0.0`, which exposes the other components' metrics too",
    ),
    // Backups
    ("etcd-disable-snapshots", "write `backup-interval: 0s`"),
    ("etcd-snapshot-schedule-cron", "write an interval, such as `backup-interval: 12h`"),
    (
        "etcd-snapshot-retention etcd-s3-retention",
        "write `backup-retention: {}`, which applies on disk and in S3",
    ),
    ("etcd-snapshot-dir", "write `backup-dir: {}`"),
    ("etcd-snapshot-compress", "remove it: backups are always compressed"),
    ("etcd-snapshot-name", "remove it: backups are named after the node and the time"),
    (
        "etcd-snapshot-reconcile-interval",
        "remove it: backups have no API objects, and `cluster backup` lists them with --list",
    ),
    (
        "etcd-s3 etcd-s3-endpoint etcd-s3-bucket etcd-s3-folder etcd-s3-bucket-lookup-type",
        "write `backup-s3-url: https://ENDPOINT/BUCKET/FOLDER`",
    ),
    ("etcd-s3-insecure", "write `backup-s3-url: http://ENDPOINT/BUCKET/FOLDER`"),
    ("etcd-s3-region", "write `backup-s3-region: {}`"),
    (
        "etcd-s3-access-key etcd-s3-secret-key etcd-s3-session-token etcd-s3-config-secret",
        "set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and any AWS_SESSION_TOKEN in the environment",
    ),
    (
        "etcd-s3-endpoint-ca etcd-s3-skip-ssl-verify",
        "the endpoint is always verified: add its CA to the system's",
    ),
    ("etcd-s3-proxy", "set HTTPS_PROXY in the environment"),
    ("etcd-s3-timeout", "remove it: the timeout is fixed, and a failed upload is retried"),
    // The node
    ("with-node-id", "write a unique `node-name: NAME`"),
    ("node-internal-dns node-external-dns", "remove it: a node reports only its name and its IP addresses"),
    ("protect-kernel-defaults", "remove it: the kubelet neither checks nor changes those sysctls"),
    ("kubelet-arg=root-dir", "remove it, since the kubelet's directory is DATA_DIR/kubelet"),
    ("kubelet-arg=node-ip", "write `node-ip: IP`"),
    ("kubelet-arg=node-labels", "write `node-label: [KEY=VALUE]`"),
    ("kubelet-arg=hostname-override", "write `node-name: NAME`"),
    ("kube-proxy-arg=proxy-mode", "remove it and any ipvs flags, since Services use nftables"),
    ("prefer-bundled-bin", "remove it: no programs are bundled"),
    // Containers and images
    ("container-runtime-endpoint", "write `runtime: cri={}`"),
    (
        "docker",
        "remove it to use the embedded runtime, into which `cluster image load` copies Docker's images",
    ),
    ("image-service-endpoint", "remove it: images come from the container runtime"),
    ("rootless", "write `runtime: rootless`"),
    ("default-runtime", "remove it, and set runtimeClassName in the pods"),
    (
        "selinux",
        "remove it: the embedded runtime does not label containers; for that, configure containerd and write `runtime: cri=SOCKET`",
    ),
    ("disable-selinux", "remove it: the embedded runtime does not label containers"),
    (
        "snapshotter nonroot-devices",
        "the embedded runtime has no such setting: remove it, or configure containerd and write `runtime: cri=SOCKET`",
    ),
    (
        "pause-image system-default-registry airgap-extra-registry",
        "remove it: the built-in components pull no images",
    ),
    ("embedded-registry", "remove it: nodes do not share images, so name a mirror in registries.yaml"),
    (
        "disable-default-registry-endpoint",
        "remove it: the registry itself is tried after its mirrors, unless a firewall blocks it",
    ),
    // Logs and metrics
    ("debug", "write `log-level: debug`"),
    ("v vmodule", "write `log-level: LEVEL`, or set RUST_LOG for single modules"),
    ("log l alsologtostderr", "remove it: the log goes to stderr, and under systemd to the journal"),
    (
        "supervisor-metrics",
        "write `maintenance-metrics-address: 0.0.0.0:10263` for the machine's own metrics",
    ),
    ("enable-pprof", "remove it: there are no Go profiles"),
    // Short names
    ("c d i s t", "use the long name: --config, data-dir, node-ip, address or token"),
];
