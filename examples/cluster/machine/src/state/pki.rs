//! Issues a control plane node's certificates and kubeconfigs.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use kube_api::node::TlsConnector;
use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{FrontProxies, IdentityFiles, ServeConfig, TlsFiles};
use kube_cluster_compose::{Failure, nth_address};
use kube_cluster_programs::{client, etcd_member, kubeconfig, reach};
use kube_ctrl::certificates::Authority;

use super::fence::{self, RecoveryEpoch};
use crate::config::MachineConfig;

/// The components that connect to the API server with a kubeconfig, as file name and user name.
const KUBECONFIG_USERS: [(&str, &str); 3] = [
    ("controller-manager", "system:kube-controller-manager"),
    ("scheduler", "system:kube-scheduler"),
    ("kube-proxy", "system:kube-proxy"),
];

pub(crate) fn open(machine: &MachineConfig) -> Result<Pki, Failure> {
    Ok(Pki::open(machine.data_dir.join("pki"), jiff::Timestamp::now())?)
}

/// Returns the signer for CertificateSigningRequests, or `None` if the CA key is absent.
pub(crate) fn signer(pki: &Pki) -> Result<Option<Authority>, Failure> {
    match std::fs::read_to_string(pki.dir().join("ca.key")) {
        Ok(key) => Ok(Some(Authority::new(pki.ca_pem(), &key)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Loads or issues the API server's serving certificate.
pub(crate) fn api_server(machine: &MachineConfig, pki: &Pki) -> Result<Identity, Failure> {
    let (mut names, ips) = api_server_names(machine)?;
    names.extend(fence::read_epochs(&machine.data_dir)?.into_iter().map(RecoveryEpoch::server_name));
    Ok(pki.server("apiserver", "kube-apiserver", &Vec::from_iter(names.iter().map(String::as_str)), &ips)?)
}

/// Returns the DNS names and IP addresses under which clients reach the API server.
pub(crate) fn api_server_names(machine: &MachineConfig) -> Result<(Vec<String>, Vec<IpAddr>), Failure> {
    let host = machine.node_name();
    let service_name = machine.cluster.api_server_name();
    let names =
        ["kubernetes", "kubernetes.default", "kubernetes.default.svc", &service_name, "localhost", &host];
    let service_ip = nth_address(machine.ranges.services, 1).ok_or("the Service CIDR has no addresses")?;
    let ips = [
        vec![machine.advertise_address()],
        machine.node_ips(),
        vec![IpAddr::from([127, 0, 0, 1]), service_ip],
        Vec::from_iter(machine.cluster.virtual_ip),
    ]
    .concat();
    let (extra_names, extra_ips) = machine.maintenance.sans();
    Ok((names.into_iter().chain(extra_names).map(str::to_owned).collect(), [ips, extra_ips].concat()))
}

/// Makes the API server reload its serving certificate on renewal.
pub(crate) fn reload_api_server_certificate(pki: &Pki, config: &mut ServeConfig) -> Result<(), Failure> {
    let file = |name| pki.dir().join(name);
    let mut files = TlsFiles::new(file("apiserver.crt"), file("apiserver.key"), file("ca.crt"));
    files.proxies_ca = Some(file("front-proxy/ca.crt"));
    Ok(files.follow(config).map(drop)?)
}

/// Opens `NAME.crt` and `NAME.key` in `dir`, reloading them on renewal.
pub(super) fn reloading_identity(dir: &Path, name: &str) -> Result<Arc<IdentityFiles>, Failure> {
    Ok(IdentityFiles::open(dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")))?)
}

/// Returns a server TLS config that presents `NAME.crt` from `dir`, reloads it on renewal, and requires a
/// client certificate signed by `ca_pem`.
pub(crate) fn mutual_tls(
    identity: &Identity,
    ca_pem: &str,
    dir: &Path,
    name: &str,
) -> Result<Arc<rustls::ServerConfig>, Failure> {
    let mut tls = Arc::unwrap_or_clone(etcd_member::mutual_tls(identity, ca_pem)?);
    tls.cert_resolver = reloading_identity(dir, name)?;
    Ok(Arc::new(tls))
}

/// Returns the TLS connector that the API server uses to reach kubelets.
pub(crate) fn kubelet_connector(pki: &Pki) -> Result<TlsConnector, Failure> {
    let connector = TlsConnector::new(&kubelet_client(pki)?, pki.ca_pem())?;
    Ok(connector.following(&reloading_identity(pki.dir(), "apiserver-kubelet-client")?))
}

/// Loads or issues the API server's client certificate for kubelets.
pub(super) fn kubelet_client(pki: &Pki) -> Result<Identity, Failure> {
    let subject = Subject::new("kube-apiserver-kubelet-client").organization("system:masters");
    Ok(pki.client("apiserver-kubelet-client", &subject)?)
}

/// The common name of the front proxy client certificate, which the API server presents to aggregated API servers.
pub(crate) const FRONT_PROXY: &str = "front-proxy-client";

/// Returns the front proxy CA, whose certificates do not authenticate users by themselves, and the API
/// server's client certificate for aggregated API servers.
pub(crate) fn front_proxy(pki: &Pki) -> Result<(FrontProxies, Arc<IdentityFiles>), Failure> {
    let front = Pki::open(pki.dir().join("front-proxy"), jiff::Timestamp::now())?;
    let proxies = FrontProxies::new(front.ca_pem(), pki.ca_pem())?;
    front.client(FRONT_PROXY, &Subject::new(FRONT_PROXY))?;
    Ok((proxies, reloading_identity(front.dir(), FRONT_PROXY)?))
}

/// Loads or issues the kubelet's serving certificate.
pub(crate) fn kubelet_serving(pki: &Pki, node: &str, ips: &[IpAddr]) -> Result<Arc<IdentityFiles>, Failure> {
    pki.server("kubelet", &format!("system:node:{node}"), &[node], ips)?;
    reloading_identity(pki.dir(), "kubelet")
}

/// Writes the admin kubeconfig.
pub(crate) fn write_admin(machine: &MachineConfig, pki: &Pki) -> Result<(), Failure> {
    write_kubeconfig(machine, pki, "admin", &admin_subject(), &machine.kubeconfig())?;
    require_epoch(machine, pki)
}

/// Sets `tls-server-name` in the admin kubeconfig so that it rejects API servers that predate the last recovery.
fn require_epoch(machine: &MachineConfig, pki: &Pki) -> Result<(), Failure> {
    let name = fence::epoch_in_certificate(&machine.data_dir).map(RecoveryEpoch::server_name);
    kubeconfig::change_server_name(&machine.kubeconfig(), pki.ca_pem(), |current| match current {
        Some(custom) if RecoveryEpoch::parse(custom).is_none() => Some(custom.to_owned()),
        _ => name.clone(),
    })
}

/// Returns an admin client for the API server at `server`.
pub(crate) async fn admin_client(machine: &MachineConfig, server: &str) -> Result<kube::Client, Failure> {
    let pki = open(machine)?;
    let text =
        kube_api::pki::kubeconfig(server, pki.ca_pem(), &pki.client("admin", &admin_subject())?, "admin");
    Ok(reach::client(client::config(kube::config::Kubeconfig::from_yaml(&text)?).await?)?)
}

fn admin_subject() -> Subject {
    Subject::new("kubernetes-admin").organization("system:masters")
}

/// Writes all certificates and kubeconfigs that the components need to run as separate processes.
pub(crate) fn write_all(machine: &MachineConfig) -> Result<(), Failure> {
    let pki = open(machine)?;
    let node = machine.node_name();
    api_server(machine, &pki)?;
    kubelet_client(&pki)?;
    front_proxy(&pki)?;
    kubelet_serving(&pki, &node, &machine.node_ips())?;
    write_admin(machine, &pki)?;
    for (file, user) in KUBECONFIG_USERS {
        write_kubeconfig(
            machine,
            &pki,
            file,
            &Subject::new(user),
            &machine.data_dir.join(format!("{file}.kubeconfig")),
        )?;
    }
    let kubelet = Subject::new(format!("system:node:{node}")).organization("system:nodes");
    write_kubeconfig(machine, &pki, "kubelet-client", &kubelet, &machine.data_dir.join("kubelet.kubeconfig"))
}

/// Updates the existing kubeconfigs with renewed certificates.
pub(crate) fn renew_kubeconfigs(machine: &MachineConfig) -> Result<(), Failure> {
    let pki = open(machine)?;
    let kubeconfig_path = |name: &str| machine.data_dir.join(format!("{name}.kubeconfig"));
    let components = KUBECONFIG_USERS.map(|(name, _)| (name, kubeconfig_path(name)));
    for (name, path) in components
        .into_iter()
        .chain([("kubelet-client", kubeconfig_path("kubelet")), ("admin", machine.kubeconfig())])
    {
        let read = |extension| std::fs::read_to_string(pki.dir().join(format!("{name}.{extension}")));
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

fn write_kubeconfig(
    machine: &MachineConfig,
    pki: &Pki,
    name: &str,
    subject: &Subject,
    path: &Path,
) -> Result<(), Failure> {
    kubeconfig::add(path, &machine.kubeconfigs_server(), pki.ca_pem(), &pki.client(name, subject)?, name)
}
