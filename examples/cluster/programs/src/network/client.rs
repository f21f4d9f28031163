//! Creates API clients from a kubeconfig or from the in-cluster configuration.

use std::io;
use std::path::{Path, PathBuf};

use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use kube_api_values::yaml;
use kube_cluster_compose::Failure;
use kube_shared_base::text;

use crate::network::reach;

/// The reason why there is no usable client configuration.
#[derive(Debug, thiserror::Error)]
enum ClientConfigError {
    /// Neither a kubeconfig nor a server is given, and the process is not in a pod.
    #[error(
        "invalid configuration: no configuration has been provided, try setting KUBERNETES_MASTER environment variable"
    )]
    NotProvided,
    #[error("{}: {source}", path.display())]
    Malformed { path: PathBuf, source: yaml::Error },
    #[error("{}: not a kubeconfig", path.display())]
    NotKubeconfig { path: PathBuf },
    #[error("the kubeconfig's certificate authority: {0}")]
    CertificateAuthority(io::Error),
    #[error("the kubeconfig's client certificate: {0}")]
    ClientCertificate(io::Error),
}

/// Creates a client for the current context of the kubeconfig at `path`.
///
/// # Errors
/// Fails if the file is missing or has no usable cluster and user.
pub async fn from_kubeconfig(path: &Path) -> Result<Client, Failure> {
    Ok(reach::client(read(path).await?)?)
}

/// Creates a client without credentials for the server in the kubeconfig at `path`.
///
/// # Errors
/// Fails like [`from_kubeconfig`].
pub async fn anonymous(path: &Path) -> Result<Client, Failure> {
    let mut config = read(path).await?;
    config.auth_info = AuthInfo::default();
    Ok(reach::client(config)?)
}

/// Creates a client from a kubeconfig, a server URL or, with neither, the in-cluster configuration. `master`
/// overrides the kubeconfig's server.
///
/// # Errors
/// Fails if the kubeconfig or URL is invalid, or if neither is given outside a cluster.
pub async fn connect(kubeconfig: Option<&Path>, master: Option<&str>) -> Result<Client, Failure> {
    Ok(reach::client(find(kubeconfig, master).await?)?)
}

/// Returns the client config that [`connect`] uses.
///
/// # Errors
/// Fails like [`connect`].
pub async fn find(kubeconfig: Option<&Path>, master: Option<&str>) -> Result<Config, Failure> {
    let master = master.filter(|url| !url.is_empty());
    let mut config = match (kubeconfig, master) {
        (Some(path), _) => read(path).await?,
        (None, Some(url)) => Config::new(url.parse()?),
        (None, None) => Config::incluster().map_err(|error| {
            tracing::debug!(%error, "there is no in-cluster configuration");
            ClientConfigError::NotProvided
        })?,
    };
    if let Some(url) = master {
        config.cluster_url = url.parse()?;
    }
    Ok(config)
}

async fn read(path: &Path) -> Result<Config, Failure> {
    config(read_kubeconfig(path)?).await
}

/// Reads a kubeconfig. `kube`'s own parse errors lack the path, quote lines that may hold a token, and give advice about Rust options.
pub fn read_kubeconfig(path: &Path) -> Result<Kubeconfig, Failure> {
    // `kube` reads a file of any size, so it gets only one that has passed our limits.
    let text = text::read(path).map_err(|error| KubeconfigError::ReadConfig(error, path.to_owned()))?;
    yaml::Document::all(&text)
        .map_err(|source| ClientConfigError::Malformed { path: path.to_owned(), source })?;

    // Only `read_from` resolves relative paths, but a pipe cannot be read again.
    let parsed = if path.is_file() { Kubeconfig::read_from(path) } else { Kubeconfig::from_yaml(&text) };
    parsed.map_err(|error| match error {
        KubeconfigError::Parse(_) => explain_parse_failure(path, &text).into(),
        other => other.into(),
    })
}

/// Parses a kubeconfig that `kube` has rejected again, to get an error that is fit for the user.
fn explain_parse_failure(path: &Path, text: &str) -> ClientConfigError {
    let path = path.to_owned();
    match yaml::from_str::<Kubeconfig>(text) {
        Ok(_) => ClientConfigError::NotKubeconfig { path },
        Err(source) => ClientConfigError::Malformed { path, source },
    }
}

/// Returns the client config for a kubeconfig's current context.
///
/// # Errors
/// Fails if the context has no usable cluster and user.
pub async fn config(mut kubeconfig: Kubeconfig) -> Result<Config, Failure> {
    // Without a `proxy-url`, `kube` uses `HTTPS_PROXY` and ignores `NO_PROXY`. This placeholder URL prevents
    // that, so that the `reach` module can apply the proxy variables itself.
    const PROXY_PLACEHOLDER: &str = "http://no-proxy.invalid/";
    for cluster in kubeconfig.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
        if cluster.proxy_url.as_deref().is_none_or(str::is_empty) {
            cluster.proxy_url = Some(PROXY_PLACEHOLDER.to_owned());
        }
    }
    decode_certificates(&mut kubeconfig)?;

    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.proxy_url.take_if(|url| *url == PROXY_PLACEHOLDER);

    let program = std::env::args_os().next().unwrap_or_default();
    let program = Path::new(&program).file_name().unwrap_or_default();
    config.headers.push(reach::user_agent(&program.to_string_lossy()));
    Ok(config)
}

/// Decodes the certificates of the current context, of which `kube` would skip those behind a byte order mark or
/// in UTF-16.
fn decode_certificates(kubeconfig: &mut Kubeconfig) -> Result<(), Failure> {
    let current_name = kubeconfig.current_context.as_ref();
    let current = kubeconfig.contexts.iter().find(|named| Some(&named.name) == current_name);
    // `kube` reports a missing context.
    let Some(context) = current.and_then(|named| named.context.as_ref()) else { return Ok(()) };

    for named in &mut kubeconfig.clusters {
        if named.name == context.cluster
            && let Some(cluster) = &mut named.cluster
        {
            let file = cluster.certificate_authority.as_deref().map(Path::new);
            text::decode_pem_setting(&mut cluster.certificate_authority_data, file)
                .map_err(ClientConfigError::CertificateAuthority)?;
        }
    }

    for named in &mut kubeconfig.auth_infos {
        if Some(&named.name) == context.user.as_ref()
            && let Some(user) = &mut named.auth_info
        {
            let file = user.client_certificate.as_deref().map(Path::new);
            text::decode_pem_setting(&mut user.client_certificate_data, file)
                .map_err(ClientConfigError::ClientCertificate)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn kubeconfig_certificates_with_byte_order_marks_load_whole() {
        let pem = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        let chain = format!("\u{feff}{pem}").repeat(2);
        let utf16: Vec<u8> = chain.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let cluster =
            json!({"server": "https://a.test", "certificate-authority-data": STANDARD.encode(utf16)});
        let document = json!({
            "current-context": "x",
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": {"client-certificate-data": STANDARD.encode(chain)}}],
        });

        let config = config(serde_json::from_value(document).unwrap()).await.unwrap();
        assert_eq!(config.root_cert.unwrap().len(), 2);
        assert_eq!(config.auth_info.client_certificate_data, Some(STANDARD.encode(pem.repeat(2))));
    }

    #[test]
    fn kubeconfig_error_has_line_number_and_no_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "users: [{name: a, user: {token: secret}}]\nusers: []\n").unwrap();
        let error = read_kubeconfig(file.path()).unwrap_err().to_string();
        assert_eq!(error, format!(r#"{}: line 2: key "users" already set in map"#, file.path().display()));
    }

    #[test]
    fn kubeconfig_is_limited_in_size_and_aliases() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("a: &a [{}]\nb: [{}]", "x,".repeat(1000), "*a,".repeat(1000))).unwrap();
        assert!(read_kubeconfig(file.path()).unwrap_err().to_string().contains("excessive aliasing"));

        file.as_file().set_len(1 << 30).unwrap();
        assert!(format!("{:?}", read_kubeconfig(file.path())).contains("larger than the limit of 64 MiB"));
    }
}
