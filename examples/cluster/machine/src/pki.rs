use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use kube_api::node::TlsConnector;
use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{FrontProxies, IdentityFiles, ServeConfig, TlsFiles};
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, etcd_member, kubeconfig, reach};
use kube_ctrl::certificates::Authority;

use crate::fence::Epoch;
use crate::{MachineConfig, fence};
use kube_cluster_compose::nth_address;

/// The parts that reach the API server with a kubeconfig, by file name and user.
const CLIENT_PORT: [(&str, &str); 3] = [
    ("controller-manager", "system:kube-controller-manager"),
    ("scheduler", "system:kube-scheduler"),
    ("kube-proxy", "system:kube-proxy"),
];

pub(super) fn open(machine: &MachineConfig) -> Result<Pki, Failure> {
    Ok(Pki::open(machine.data_dir.join("pki"), jiff::Timestamp::now())?)
}

/// What signs the certificates that are asked for through the API; nothing without the CA's key.
pub(super) fn signer(pki: &Pki) -> Result<Option<Authority>, Failure> {
    match std::fs::read_to_string(pki.dir().join("ca.key")) {
        Ok(key) => Ok(Some(Authority::new(pki.ca_pem(), &key)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// What the API server serves with.
pub(super) fn api_server(machine: &MachineConfig, pki: &Pki) -> Result<Identity, Failure> {
    let host = machine.node_name();
    let names = [
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
        "localhost",
        &host,
    ];
    let service_ip = nth_address(machine.ranges.services, 1).ok_or("the Service CIDR has no addresses")?;
    let ips = [
        vec![machine.advertise_address()],
        machine.node_ips(),
        vec![IpAddr::from([127, 0, 0, 1]), service_ip],
        Vec::from_iter(machine.cluster.virtual_ip),
    ]
    .concat();
    let (mut more_names, more_ips) = machine.maintenance.sans();
    let epochs = Vec::from_iter(fence::read_epochs(&machine.data_dir)?.into_iter().map(Epoch::server_name));
    more_names.extend(epochs.iter().map(String::as_str));
    Ok(pki.server(
        "apiserver",
        "kube-apiserver",
        &[&names, &more_names[..]].concat(),
        &[ips, more_ips].concat(),
    )?)
}

/// Lets the API server serve with its certificate as that is renewed.
pub(super) fn follow_api_server(pki: &Pki, config: &mut ServeConfig) -> Result<(), Failure> {
    let file = |name| pki.dir().join(name);
    let mut files = TlsFiles::new(file("apiserver.crt"), file("apiserver.key"), file("ca.crt"));
    files.proxies_ca = Some(file("front-proxy/ca.crt"));
    Ok(files.follow(config).map(drop)?)
}

/// `NAME.crt` and `NAME.key` in `folder`, as they are renewed.
pub(super) fn renewed(folder: &Path, name: &str) -> Result<Arc<IdentityFiles>, Failure> {
    Ok(IdentityFiles::open(folder.join(format!("{name}.crt")), folder.join(format!("{name}.key")))?)
}

/// A server that presents `NAME.crt` of `folder` as it is renewed, and lets in only the clients of `ca_pem`.
pub(super) fn mutual_tls(
    identity: &Identity,
    ca_pem: &str,
    folder: &Path,
    name: &str,
) -> Result<Arc<rustls::ServerConfig>, Failure> {
    let mut tls = Arc::unwrap_or_clone(etcd_member::mutual_tls(identity, ca_pem)?);
    tls.cert_resolver = renewed(folder, name)?;
    Ok(Arc::new(tls))
}

/// The API server's way to kubelets.
pub(super) fn kubelets(pki: &Pki) -> Result<TlsConnector, Failure> {
    let connector = TlsConnector::new(&kubelet_client(pki)?, pki.ca_pem())?;
    Ok(connector.following(&renewed(pki.dir(), "apiserver-kubelet-client")?))
}

/// What the API server shows to kubelets.
pub(super) fn kubelet_client(pki: &Pki) -> Result<Identity, Failure> {
    let subject = Subject::new("kube-apiserver-kubelet-client").organization("system:masters");
    Ok(pki.client("apiserver-kubelet-client", &subject)?)
}

/// The common name of the API server as a client of aggregated ones.
pub(super) const FRONT_PROXY: &str = "front-proxy-client";

/// The CA of front proxies, which makes nobody a user, and what the API server shows to aggregated ones.
pub(super) fn front_proxy(pki: &Pki) -> Result<(FrontProxies, Arc<IdentityFiles>), Failure> {
    let front = Pki::open(pki.dir().join("front-proxy"), jiff::Timestamp::now())?;
    let proxies = FrontProxies::new(front.ca_pem(), pki.ca_pem())?;
    front.client(FRONT_PROXY, &Subject::new(FRONT_PROXY))?;
    Ok((proxies, renewed(front.dir(), FRONT_PROXY)?))
}

/// What the kubelet serves with.
pub(super) fn kubelet_serving(pki: &Pki, node: &str, ips: &[IpAddr]) -> Result<Arc<IdentityFiles>, Failure> {
    pki.server("kubelet", &format!("system:node:{node}"), &[node], ips)?;
    renewed(pki.dir(), "kubelet")
}

/// Writes the administrator's kubeconfig.
pub(super) fn write_admin(machine: &MachineConfig, pki: &Pki) -> Result<(), Failure> {
    write(machine, pki, "admin", &admin(), &machine.kubeconfig())?;
    require_epoch(machine, pki)
}

/// Makes the administrator's kubeconfig refuse API servers from before the last recovery.
fn require_epoch(machine: &MachineConfig, pki: &Pki) -> Result<(), Failure> {
    let name = fence::epoch_in_certificate(&machine.data_dir).map(Epoch::server_name);
    kubeconfig::change_server_name(&machine.kubeconfig(), pki.ca_pem(), |current| match current {
        Some(users_own) if Epoch::parse(users_own).is_none() => Some(users_own.to_owned()),
        _ => name.clone(),
    })
}

/// The administrator as a client of any of the cluster's API servers.
pub(super) async fn admin_of(machine: &MachineConfig, server: &str) -> Result<kube::Client, Failure> {
    let pki = open(machine)?;
    let text = kube_api::pki::kubeconfig(server, pki.ca_pem(), &pki.client("admin", &admin())?, "admin");
    Ok(reach::client(client::config(kube::config::Kubeconfig::from_yaml(&text)?).await?)?)
}

fn admin() -> Subject {
    Subject::new("kubernetes-admin").organization("system:masters")
}

/// Writes everything that the roles as separate processes start with.
pub(super) fn write_all(machine: &MachineConfig) -> Result<(), Failure> {
    let pki = open(machine)?;
    let node = machine.node_name();
    api_server(machine, &pki)?;
    kubelet_client(&pki)?;
    front_proxy(&pki)?;
    kubelet_serving(&pki, &node, &machine.node_ips())?;
    write_admin(machine, &pki)?;
    for (file, user) in CLIENT_PORT {
        write(
            machine,
            &pki,
            file,
            &Subject::new(user),
            &machine.data_dir.join(format!("{file}.kubeconfig")),
        )?;
    }
    let kubelet = Subject::new(format!("system:node:{node}")).organization("system:nodes");
    write(machine, &pki, "kubelet-client", &kubelet, &machine.data_dir.join("kubelet.kubeconfig"))
}

/// Puts renewed certificates into the kubeconfigs that exist.
pub(super) fn renew_kubeconfigs(machine: &MachineConfig) -> Result<(), Failure> {
    let (pki, beside) = (open(machine)?, |name: &str| machine.data_dir.join(format!("{name}.kubeconfig")));
    let own = CLIENT_PORT.map(|(name, _)| (name, beside(name)));
    for (name, path) in
        own.into_iter().chain([("kubelet-client", beside("kubelet")), ("admin", machine.kubeconfig())])
    {
        let read = |ending| std::fs::read_to_string(pki.dir().join(format!("{name}.{ending}")));
        if let (Ok(cert_pem), Ok(key_pem), true) = (read("crt"), read("key"), path.exists()) {
            kubeconfig::renew(
                &path,
                &machine.kubeconfigs_server(),
                pki.ca_pem(),
                &Identity { cert_pem, key_pem },
                name,
            )?;
        }
    }
    if machine.kubeconfig().exists() { require_epoch(machine, &pki) } else { Ok(()) }
}

fn write(
    machine: &MachineConfig,
    pki: &Pki,
    name: &str,
    subject: &Subject,
    path: &Path,
) -> Result<(), Failure> {
    kubeconfig::add(path, &machine.kubeconfigs_server(), pki.ca_pem(), &pki.client(name, subject)?, name)
}
