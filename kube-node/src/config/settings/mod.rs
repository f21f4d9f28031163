//! The kubelet process's settings, read from a `KubeletConfiguration`.

mod document;
mod quantities;
mod read;
mod resource_policies;
#[cfg(test)]
mod tests;
mod unsupported;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use kube_api_values::yaml;
use serde_json::Value;

use self::document::{API_VERSION, KIND, KubeletConfiguration};
use crate::{Config, Error, Result, seam::CgroupDriver};

/// The settings of a kubelet and its process, from a `KubeletConfiguration` of `kubelet.config.k8s.io/v1beta1`.
///
/// Ignored fields are [listed with their reasons](Settings::ignored). They include anonymous access,
/// `AlwaysAllow`, the review cache TTLs, feature gates, logging, profiling, client and image pull
/// rate limits, health ports and system cgroups.
///
/// A setting is rejected if it demands a restriction or a feature that this kubelet does not implement.
/// Examples are `podsPerCore`, `qosReserved`, `staticPodURL`, and disabling the debugging handlers or node
/// registration.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The configuration for [`Kubelet::new`](crate::Kubelet::new). The caller must fill in the node's name and
    /// addresses and the kubelet's root directory.
    pub agent: Config,
    /// The listen address of the kubelet's HTTP API, or `None` if the server is disabled.
    pub address: Option<SocketAddr>,
    /// The PEM file with the serving certificate.
    pub tls_cert_file: Option<PathBuf>,
    /// The PEM file with the serving certificate's private key.
    pub tls_private_key_file: Option<PathBuf>,
    /// The PEM file with the CA that verifies client certificates.
    pub client_ca_file: Option<PathBuf>,
    /// Whether the client certificate is rotated through the certificates API.
    pub rotate_certificates: bool,
    /// Whether the serving certificate is requested and rotated through the certificates API.
    pub rotate_server_certificates: bool,
    /// The CRI runtime endpoint, as `unix:///PATH`.
    pub runtime_endpoint: Option<String>,
    /// The cgroup driver to use if the runtime does not report one.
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
    /// Parses a `KubeletConfiguration` in YAML or JSON.
    ///
    /// # Errors
    /// `Invalid`, with the field's name, if a value is malformed or unsupported.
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
        let document = decode(text).map_err(invalid)?;
        let mut settings = Self { ignored: check_unsupported_fields(&document)?, ..Self::default() };
        settings.read_process(&document)?;
        settings.read_node(&document)?;
        settings.read_cgroups(&document)?;
        settings.read_resource_policies(&document)?;
        settings.read_intervals(&document)?;
        settings.read_files(&document)?;
        settings.read_image_verification(&document)?;
        settings.read_evictions(&document)?;
        settings.agent.shutdown_grace = read::shutdown_grace(&document)?;
        settings.agent.tracing = document.tracing;
        settings.agent.validate()?;
        Ok(settings)
    }

    /// Returns the fields of the configuration that have no effect, each with the reason.
    pub fn ignored(&self) -> &[(String, &'static str)] {
        &self.ignored
    }
}

fn invalid(text: impl std::fmt::Display) -> Error {
    Error::Invalid(text.to_string())
}

/// The reason why a text is no `KubeletConfiguration`.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    #[error("Object 'Kind' is missing")]
    MissingKind,
    #[error("Object 'apiVersion' is missing")]
    MissingApiVersion,
    #[error("no kind {kind:?} is registered for version {version:?}")]
    UnknownKind { kind: String, version: String },
}

fn decode(text: &str) -> std::result::Result<KubeletConfiguration, DecodeError> {
    let file = yaml::Document::parse(text)?.strict()?;
    let value: Value = file.decode()?;
    let field = |name| value.get(name).and_then(Value::as_str).unwrap_or_default();
    match (field("kind"), field("apiVersion")) {
        (KIND, API_VERSION) => {}
        ("", _) => return Err(DecodeError::MissingKind),
        (_, "") => return Err(DecodeError::MissingApiVersion),
        (kind, version) => {
            return Err(DecodeError::UnknownKind { kind: kind.to_owned(), version: version.to_owned() });
        }
    }
    Ok(file.without(&["kind", "apiVersion"]).decode()?)
}

/// Returns the YAML error, with its line number, for which [`Settings::from_yaml`] rejects `text`, if there is one.
pub fn settings_yaml_error(text: &str) -> Option<yaml::Error> {
    match decode(text) {
        Err(DecodeError::Yaml(error)) => Some(error),
        _ => None,
    }
}

/// Rejects unsupported values, and returns the ignored fields with their reasons.
fn check_unsupported_fields(document: &KubeletConfiguration) -> Result<Vec<(String, &'static str)>> {
    let mut ignored = Vec::new();

    let authentication = &document.authentication;
    let mut other_values = authentication.rest.values().chain(authentication.webhook.rest.values());
    if !other_values.all(unsupported::is_zero_value) {
        ignored.push(("authentication".to_owned(), unsupported::AUTHENTICATION));
    }

    let authorization = &document.authorization;
    let is_webhook = authorization.mode.as_deref().is_none_or(|mode| mode == "Webhook");
    if !is_webhook || !authorization.rest.values().all(unsupported::is_zero_value) {
        ignored.push(("authorization".to_owned(), unsupported::AUTHORIZATION));
    }

    for (name, value) in &document.rest {
        if let unsupported::FieldEffect::Ignored { reason } = unsupported::classify(name, value)? {
            ignored.push((name.clone(), reason));
        }
    }
    Ok(ignored)
}
