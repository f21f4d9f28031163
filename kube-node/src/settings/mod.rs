//! A process's settings, read from a `KubeletConfiguration`.

mod amounts;
mod document;
mod read;
mod rest;
#[cfg(test)]
mod tests;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use kube_api_compat::yaml;
use serde_json::Value;

use self::document::{API_VERSION, Document, KIND};
use crate::{Config, Error, Result, adapter::cri::CgroupDriver};

/// What a `KubeletConfiguration` of `kubelet.config.k8s.io/v1beta1` says about a kubelet and the process around it.
///
/// Fields without an effect are [named with their reasons](Settings::ignored): anonymous access, `AlwaysAllow` and the times for
/// which reviews are kept, feature gates, logs, profiling and tracing, rates of clients and of pulls, health ports, system cgroups, and
/// the options of managers that are not here.
///
/// Refused is what would have to keep something from happening that this kubelet does not keep from it, or what it would have to do and does not:
/// exclusive CPUs and memory (`cpuManagerPolicy`, `memoryManagerPolicy`, `topologyManagerPolicy`, `reservedSystemCPUs`),
/// `podsPerCore`, swap for containers, `staticPodURL`, and interfaces or registration that are turned off, among others.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// For [`Agent::new`](crate::Agent::new); the node's name and addresses and the kubelet's directory are for the process to find out.
    pub agent: Config,
    /// Where to serve the kubelet's HTTP interface; `None` for nowhere.
    pub address: Option<SocketAddr>,
    /// The serving certificate, PEM.
    pub tls_cert_file: Option<PathBuf>,
    /// Its private key, PEM.
    pub tls_private_key_file: Option<PathBuf>,
    /// The CA of clients, PEM.
    pub client_ca_file: Option<PathBuf>,
    /// Whether the client certificate is renewed through the API.
    pub rotate_certificates: bool,
    /// Whether the serving certificate is asked for and renewed through the API.
    pub rotate_server_certificates: bool,
    /// The CRI runtime to use, as `unix:///PATH`.
    pub runtime_endpoint: Option<String>,
    /// Who makes cgroups, if the runtime can't be asked.
    pub cgroup_driver: CgroupDriver,
    ignored: Vec<(String, &'static str)>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            agent: Config::default(),
            address: Some(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 10250)),
            tls_cert_file: None,
            tls_private_key_file: None,
            client_ca_file: None,
            rotate_certificates: false,
            rotate_server_certificates: false,
            runtime_endpoint: None,
            cgroup_driver: CgroupDriver::Cgroupfs,
            ignored: Vec::new(),
        }
    }
}

impl Settings {
    /// Reads a document in YAML or JSON.
    ///
    /// # Errors
    /// `Invalid` for what cannot be read or kept to, naming the field.
    ///
    /// ```
    /// let settings = kube_node::Settings::from_yaml("
    /// apiVersion: kubelet.config.k8s.io/v1beta1
    /// kind: KubeletConfiguration
    /// shutdownGracePeriod: 30s
    /// shutdownGracePeriodCriticalPods: 10s
    /// maxOpenFiles: 1000
    /// ")?;
    /// assert_eq!(settings.agent.shutdown_grace.total().as_secs(), 30);
    /// assert_eq!(settings.ignored(), [("maxOpenFiles".to_owned(), "set it in the service manager that starts the process")]);
    /// # Ok::<(), kube_node::Error>(())
    /// ```
    pub fn from_yaml(text: &str) -> Result<Self> {
        let document = decode(text)?;
        let mut settings = Self { ignored: look_through(&document)?, ..Self::default() };
        settings.read_process(&document)?;
        settings.read_node(&document)?;
        settings.read_cgroups(&document)?;
        settings.read_times(&document)?;
        settings.read_files(&document)?;
        settings.read_image_verification(&document)?;
        settings.read_evictions(&document)?;
        settings.agent.shutdown_grace = read::shutdown_grace(&document)?;
        settings.agent.validate()?;
        Ok(settings)
    }

    /// The fields of the document that have no effect, each with the reason.
    pub fn ignored(&self) -> &[(String, &'static str)] {
        &self.ignored
    }
}

fn invalid(text: impl std::fmt::Display) -> Error {
    Error::Invalid(text.to_string())
}

fn decode(text: &str) -> Result<Document> {
    let file = yaml::Document::parse(text).and_then(yaml::Document::strict).map_err(invalid)?;
    let value: Value = file.decode().map_err(invalid)?;
    let field = |name| value.get(name).and_then(Value::as_str).unwrap_or_default();
    match (field("kind"), field("apiVersion")) {
        (KIND, API_VERSION) => {}
        ("", _) => return Err(invalid("Object 'Kind' is missing")),
        (_, "") => return Err(invalid("Object 'apiVersion' is missing")),
        (kind, version) => {
            return Err(invalid(format!("no kind {kind:?} is registered for version {version:?}")));
        }
    }
    file.without(&["kind", "apiVersion"]).decode().map_err(invalid)
}

/// Refuses what the kubelet cannot keep to, and returns what has no effect.
fn look_through(document: &Document) -> Result<Vec<(String, &'static str)>> {
    let mut ignored = Vec::new();
    let (authentication, authorization) = (&document.authentication, &document.authorization);
    if !authentication.rest.values().chain(authentication.webhook.rest.values()).all(rest::is_nothing) {
        ignored.push(("authentication".to_owned(), rest::AUTHENTICATION));
    }
    let is_webhook = authorization.mode.as_deref().is_none_or(|mode| mode == "Webhook");
    if !is_webhook || !authorization.rest.values().all(rest::is_nothing) {
        ignored.push(("authorization".to_owned(), rest::AUTHORIZATION));
    }
    for (name, value) in &document.rest {
        match (rest::reason(name), rest::refusal(name, value)) {
            (_, Some(refusal)) => return Err(invalid(refusal)),
            (Some(_), _) if rest::is_nothing(value) => {}
            (Some(reason), _) => ignored.push((name.clone(), reason)),
            (None, None) if rest::is_kept(name) => {}
            (None, None) => ignored.push((name.clone(), "there is no such field")),
        }
    }
    Ok(ignored)
}
