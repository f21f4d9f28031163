//! Issues the certificates and kubeconfigs that contain a control plane node's names and addresses.

use std::net::IpAddr;
use std::path::Path;

use kube_api::pki::{Identity, Pki, Subject};
use kube_cluster_compose::{Failure, nth_address};
use kube_cluster_programs::kubeconfig;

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
    names.extend(fence::read_epochs(&spec.node.data_dir)?.into_iter().map(RecoveryEpoch::server_name));
    Ok(pki.server("apiserver", "kube-apiserver", &Vec::from_iter(names.iter().map(String::as_str)), &ips)?)
}

/// Returns the DNS names and IP addresses under which clients reach the API server.
pub(crate) fn api_server_names(spec: &CertificatesSpec) -> Result<(Vec<String>, Vec<IpAddr>), Failure> {
    let names = [
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        &spec.service_name,
        "localhost",
        &spec.node.name,
    ];

    let service_ip = nth_address(spec.node.ranges.services, 1).ok_or("the Service CIDR has no addresses")?;
    let ips = [
        vec![spec.advertise_address],
        spec.node.ips(),
        vec![IpAddr::from([127, 0, 0, 1]), service_ip],
        Vec::from_iter(spec.virtual_ip),
    ]
    .concat();

    let names = names.into_iter().map(str::to_owned).chain(spec.extra_names.clone());
    Ok((names.collect(), [ips, spec.extra_ips.clone()].concat()))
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
        Some(custom) if RecoveryEpoch::parse(custom).is_none() => Some(custom.to_owned()),
        _ => name.clone(),
    })
}

/// Writes all certificates and kubeconfigs that the components need to run as separate processes.
pub(crate) fn write_all(spec: &CertificatesSpec) -> Result<(), Failure> {
    let pki = pki::open(&spec.node.data_dir)?;
    let node = spec.node.name.clone();
    api_server(spec, &pki)?;
    pki::kubelet_client(&pki)?;
    pki::front_proxy(&pki)?;
    pki::kubelet_serving(&pki, &node, &spec.node.ips())?;

    write_admin(spec, &pki)?;
    for (file, user) in KUBECONFIG_USERS {
        write_kubeconfig(
            spec,
            &pki,
            file,
            &Subject::new(user),
            &spec.node.data_dir.join(format!("{file}.kubeconfig")),
        )?;
    }

    let kubelet = Subject::new(format!("system:node:{node}")).organization("system:nodes");
    write_kubeconfig(spec, &pki, "kubelet-client", &kubelet, &spec.node.data_dir.join("kubelet.kubeconfig"))
}

/// Updates the existing kubeconfigs with renewed certificates.
pub(crate) fn renew_kubeconfigs(spec: &CertificatesSpec) -> Result<(), Failure> {
    let pki = pki::open(&spec.node.data_dir)?;
    let kubeconfig_path = |name: &str| spec.node.data_dir.join(format!("{name}.kubeconfig"));
    let components = KUBECONFIG_USERS.map(|(name, _)| (name, kubeconfig_path(name)));

    for (name, path) in components
        .into_iter()
        .chain([("kubelet-client", kubeconfig_path("kubelet")), ("admin", spec.admin_kubeconfig.clone())])
    {
        let read = |extension| kube_shared_base::text::read(pki.dir().join(format!("{name}.{extension}")));
        if let (Ok(cert_pem), Ok(key_pem), true) = (read("crt"), read("key"), path.exists()) {
            kubeconfig::renew(
                &path,
                &spec.kubeconfigs_server,
                pki.ca_pem(),
                &Identity { cert_pem, key_pem },
                name,
            )?;
        }
    }

    if spec.admin_kubeconfig.exists() { require_epoch(spec, &pki) } else { Ok(()) }
}

fn write_kubeconfig(
    spec: &CertificatesSpec,
    pki: &Pki,
    name: &str,
    subject: &Subject,
    path: &Path,
) -> Result<(), Failure> {
    kubeconfig::add(path, &spec.kubeconfigs_server, pki.ca_pem(), &pki.client(name, subject)?, name)
}
