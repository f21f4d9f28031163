//! Issues the certificates and kubeconfigs that contain a control plane node's names and addresses.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use kube_api::pki::{Identity, Pki, Subject};
use kube_cluster_compose::{Failure, nth_address};
use kube_cluster_programs::kubeconfig;
use kube_shared_base::text;

use crate::resolve::specs::CertificatesSpec;
use crate::state::fence::{self, RecoveryEpoch};
use crate::state::pki;

/// The components that connect to the API server with a kubeconfig, as file name and user name.
const KUBECONFIG_USERS: [(&str, &str); 3] = [
    ("controller-manager", "system:kube-controller-manager"),
    ("scheduler", "system:kube-scheduler"),
    ("kube-proxy", "system:kube-proxy"),
];

/// Loads or issues the API server's serving certificate.
pub(crate) fn api_server(spec: &CertificatesSpec, pki: &Pki) -> Result<Identity, Failure> {
    let (mut names, ips) = api_server_names(spec)?;

    // Clients ask for the name of a recovery epoch, so that they reject servers that predate the recovery.
    let epochs = fence::read_epochs(&spec.node.data_dir)?;
    names.extend(epochs.into_iter().map(RecoveryEpoch::server_name));

    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    Ok(pki.server("apiserver", "kube-apiserver", &names, &ips)?)
}

/// Returns the DNS names and IP addresses under which clients reach the API server.
pub(crate) fn api_server_names(spec: &CertificatesSpec) -> Result<(Vec<String>, Vec<IpAddr>), Failure> {
    let mut names = vec![
        "kubernetes".to_owned(),
        "kubernetes.default".to_owned(),
        "kubernetes.default.svc".to_owned(),
        spec.service_name.clone(),
        "localhost".to_owned(),
        spec.node.name.clone(),
    ];
    names.extend_from_slice(&spec.extra_names);

    // The `kubernetes` Service has the first address of the Service CIDR.
    let service_ip = nth_address(spec.node.ranges.services, 1).ok_or("the Service CIDR has no addresses")?;

    let mut ips = vec![spec.advertise_address];
    ips.extend(spec.node.ips());
    ips.push(Ipv4Addr::LOCALHOST.into());
    ips.push(service_ip);
    if let Some(virtual_ip) = spec.virtual_ip {
        ips.push(virtual_ip);
    }
    ips.extend_from_slice(&spec.extra_ips);

    Ok((names, ips))
}

/// Writes the admin kubeconfig.
pub(crate) fn write_admin(spec: &CertificatesSpec, pki: &Pki) -> Result<(), Failure> {
    write_kubeconfig(spec, pki, "admin", &pki::admin_subject(), &spec.admin_kubeconfig)?;
    require_epoch(spec, pki)
}

/// Sets `tls-server-name` in the admin kubeconfig so that it rejects API servers that predate the last recovery.
fn require_epoch(spec: &CertificatesSpec, pki: &Pki) -> Result<(), Failure> {
    let name = fence::epoch_in_certificate(&spec.node.data_dir).map(RecoveryEpoch::server_name);
    kubeconfig::change_server_name(&spec.admin_kubeconfig, pki.ca_pem(), |current| match current {
        // A name that the user has set is kept.
        Some(custom) if RecoveryEpoch::parse(custom).is_none() => Some(custom.to_owned()),
        _ => name.clone(),
    })
}

/// Writes all certificates and kubeconfigs that the components need to run as separate processes.
pub(crate) fn write_all(spec: &CertificatesSpec) -> Result<(), Failure> {
    let pki = pki::open(&spec.node.data_dir)?;
    let node = &spec.node.name;

    api_server(spec, &pki)?;
    pki::kubelet_client(&pki)?;
    pki::front_proxy(&pki)?;
    pki::kubelet_serving(&pki, node, &spec.node.ips())?;

    write_admin(spec, &pki)?;
    for (component, user) in KUBECONFIG_USERS {
        write_kubeconfig(spec, &pki, component, &Subject::new(user), &kubeconfig_path(spec, component))?;
    }

    let kubelet = Subject::new(format!("system:node:{node}")).organization("system:nodes");
    write_kubeconfig(spec, &pki, "kubelet-client", &kubelet, &kubeconfig_path(spec, "kubelet"))
}

/// Updates the existing kubeconfigs with renewed certificates.
pub(crate) fn renew_kubeconfigs(spec: &CertificatesSpec) -> Result<(), Failure> {
    let pki = pki::open(&spec.node.data_dir)?;

    for (component, _) in KUBECONFIG_USERS {
        renew_kubeconfig(spec, &pki, component, &kubeconfig_path(spec, component))?;
    }
    renew_kubeconfig(spec, &pki, "kubelet-client", &kubeconfig_path(spec, "kubelet"))?;
    renew_kubeconfig(spec, &pki, "admin", &spec.admin_kubeconfig)?;

    if spec.admin_kubeconfig.exists() {
        require_epoch(spec, &pki)?;
    }
    Ok(())
}

/// Copies the client certificate `name` into the kubeconfig at `path`, if both exist.
fn renew_kubeconfig(spec: &CertificatesSpec, pki: &Pki, name: &str, path: &Path) -> Result<(), Failure> {
    if let Ok(cert_pem) = text::read(pki.dir().join(format!("{name}.crt")))
        && let Ok(key_pem) = text::read(pki.dir().join(format!("{name}.key")))
        && path.exists()
    {
        let identity = Identity { cert_pem, key_pem };
        kubeconfig::renew(path, &spec.kubeconfigs_server, pki.ca_pem(), &identity, name)?;
    }
    Ok(())
}

fn write_kubeconfig(
    spec: &CertificatesSpec,
    pki: &Pki,
    name: &str,
    subject: &Subject,
    path: &Path,
) -> Result<(), Failure> {
    let identity = pki.client(name, subject)?;
    kubeconfig::add(path, &spec.kubeconfigs_server, pki.ca_pem(), &identity, name)
}

fn kubeconfig_path(spec: &CertificatesSpec, component: &str) -> PathBuf {
    spec.node.data_dir.join(format!("{component}.kubeconfig"))
}
