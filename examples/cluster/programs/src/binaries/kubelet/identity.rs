//! The kubelet's client and serving certificates.

use std::path::{Path, PathBuf};

use kube::Client;
use kube_api::pki::Pki;
use kube_api::serve::{ServeConfig, TlsFiles};
use kube_cluster_compose::{Failure, Node, TaskSupervisor};
use kube_node::Settings;
use kube_node::identity::{IdentityConfig, ServingIdentity};

use super::client_ca;
use super::flags::KubeletFlags;
use crate::network::{client, node_identity};
use crate::node::node_role::bind;

fn cert_dir(flags: &KubeletFlags) -> PathBuf {
    flags.cert_dir.clone().unwrap_or_else(|| flags.root_dir.join("pki"))
}

/// Returns the node name, node IPs and directory for the kubelet's certificates.
fn identity_config(flags: &KubeletFlags, settings: &Settings) -> IdentityConfig {
    let mut identity = IdentityConfig::new(settings.agent.node_name.clone(), cert_dir(flags));
    identity.ips.clone_from(&settings.agent.node_ips);
    identity
}

/// Creates the API client, bootstrapping and rotating its certificate if configured.
pub(crate) async fn client(
    flags: &KubeletFlags,
    settings: &Settings,
    supervisor: &TaskSupervisor,
) -> Result<Client, Failure> {
    if flags.bootstrap_kubeconfig.is_none() && !settings.rotate_certificates {
        return client::from_kubeconfig(&flags.kubeconfig).await;
    }

    // A kubelet that already has its certificate does not need the bootstrap kubeconfig, so it may be missing.
    let bootstrap = match &flags.bootstrap_kubeconfig {
        Some(path) if path.exists() => Some(client::read_kubeconfig(path)?),
        _ => None,
    };
    let config = identity_config(flags, settings);
    let identity =
        node_identity::obtain(&flags.kubeconfig, bootstrap, &config, crate::network::reach::client).await?;

    let client = identity.client();
    if settings.rotate_certificates {
        supervisor.spawn_infallible("client certificate", identity.run(supervisor.shutdown()));
    }
    Ok(client)
}

/// Starts the kubelet API listener, unless the settings disable it. Its certificate files are reloaded when they change.
pub(crate) async fn listen(
    flags: &KubeletFlags,
    settings: &Settings,
    node: Node,
    client: Client,
    supervisor: &TaskSupervisor,
) -> Result<Node, Failure> {
    let Some(mut address) = settings.address else { return Ok(node) };
    address.set_ip(flags.stock_defaults.listen_address(address.ip(), &settings.agent.node_ips));

    let node = node.host_pages(crate::node::node_role::kubelet_pages());
    let ca = required(settings.client_ca_file.as_deref(), "--client-ca-file")?;
    let limits = crate::flags::tls_flags::kubelet_limits(&settings.agent);

    let mut config = ServeConfig::default();
    let tls = if let Some(mut files) = serving_files(flags, settings, ca)? {
        files.limits = limits;
        files.follow(&mut config)?
    } else {
        let serving = ServingIdentity::open(&identity_config(flags, settings))?;
        let tls = client_ca::follow(ca, serving.resolver(), limits, &mut config)?;
        supervisor.spawn_infallible("serving certificate", serving.run(client, supervisor.shutdown()));
        tls
    };
    Ok(node.listen(bind(address).await?, tls).serve_config(config))
}

/// Returns the files of the serving certificate, or `None` if the kubelet requests and rotates that certificate.
fn serving_files(flags: &KubeletFlags, settings: &Settings, ca: &Path) -> Result<Option<TlsFiles>, Failure> {
    let cert = settings.tls_cert_file.as_deref();
    let key = settings.tls_private_key_file.as_deref();

    // Configured files take precedence over rotation, and rotation over a self-signed certificate.
    if cert.is_none() && key.is_none() {
        if settings.rotate_server_certificates {
            return Ok(None);
        }
        if flags.stock_defaults.is_enabled {
            return self_signed(&cert_dir(flags), settings, ca).map(Some);
        }
    }

    let cert = required(cert, "--tls-cert-file or --rotate-server-certificates")?;
    let key = required(key, "--tls-private-key-file")?;
    Ok(Some(TlsFiles::new(cert, key, ca)))
}

/// Returns the certificate that a stock kubelet left in `dir`, or else a generated one.
fn self_signed(dir: &Path, settings: &Settings, client_ca: &Path) -> Result<TlsFiles, Failure> {
    let mut dir = dir.to_owned();
    if !dir.join("kubelet.crt").exists() {
        // The generated CA gets its own directory, since `dir` may hold the cluster's ca.crt.
        dir.push("self-signed");
        let name = &settings.agent.node_name;
        Pki::open(&dir, jiff::Timestamp::now())?.server(
            "kubelet",
            name,
            &[name],
            &settings.agent.node_ips,
        )?;
    }

    let cert = dir.join("kubelet.crt");
    let key = dir.join("kubelet.key");
    Ok(TlsFiles::new(&cert, &key, client_ca))
}

/// Returns the path of a file that must be set by `flag` or by the config file.
fn required<'p>(file: Option<&'p Path>, flag: &str) -> Result<&'p Path, Failure> {
    Ok(file.ok_or_else(|| format!("the kubelet API needs {flag}"))?)
}
