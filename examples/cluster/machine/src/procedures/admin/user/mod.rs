//! Implements `cluster kubeconfig create`, which issues a client certificate through a CertificateSigningRequest.

mod request;

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleBinding};
use kube::api::{DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use kube_api::pki::Identity;
use kube_api_pki::pki::Certificate;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::progress::Progress;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::ClusterAdminAccess;
use super::token::read_cluster_info;

/// The shortest validity that the API accepts.
const MIN_VALIDITY: Duration = Duration::from_secs(600);
/// Signing takes milliseconds, or as long as a controller manager failover.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A namespace's name is a DNS label.
const MAX_NAMESPACE_LENGTH: usize = 63;

/// The parameters of a kubeconfig for a person or a program outside the cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UserKubeconfig {
    /// The user name.
    pub user: String,
    /// The user's groups. Default: none.
    pub groups: Vec<String>,
    /// The certificate's validity, at least 10 minutes. The signer may shorten it. Default: 30 days.
    pub validity: Duration,
    /// The context's namespace. Default: none.
    pub namespace: Option<String>,
    /// The API server's URL. Default: the one that the cluster gives to joining machines.
    pub server: Option<String>,
    /// The file to create. Default: `USER.kubeconfig`.
    pub output: Option<PathBuf>,
}

/// An invalid field of a [`UserKubeconfig`].
#[derive(Debug, thiserror::Error)]
enum InvalidParameter {
    #[error("a user or group name is empty, or has a control character")]
    SubjectName,
    #[error(
        "the group system:masters bypasses RBAC, so its access could never be withdrawn: \
         bind the role cluster-admin instead"
    )]
    MastersGroup,
    #[error("--validity must be at least 10m")]
    Validity,
    #[error("--namespace must be the name of a namespace")]
    Namespace,
    #[error("--server must start with https://")]
    Server,
    #[error("{} exists: remove it, or choose another --output", .file.display())]
    OutputExists { file: PathBuf },
}

impl UserKubeconfig {
    /// Returns the defaults for `user`.
    pub fn new(user: impl Into<String>) -> Self {
        let validity = Duration::from_secs(30 * 24 * 3600);
        Self { user: user.into(), groups: Vec::new(), validity, namespace: None, server: None, output: None }
    }

    /// Writes the kubeconfig with mode 0600, and reports to `progress` which roles the user has. Grants nothing.
    ///
    /// # Errors
    /// Fails if a parameter is invalid, the file exists, or the cluster does not issue the certificate.
    pub async fn create(
        &self,
        administrator: &ClusterAdminAccess,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let file = match &self.output {
            Some(file) => file.clone(),
            None => PathBuf::from(format!("{}.kubeconfig", self.user.replace('/', "_"))),
        };
        self.validate(&file)?;

        let admin = administrator.client().await?;
        let info = read_cluster_info(&admin).await?;
        let server = self.server.as_ref().unwrap_or(&info.server);
        let roles = self.bound_roles(&admin).await?;

        let identity = self.issue(&admin).await?;
        let expiry =
            Certificate::parse(&identity.cert_pem).ok_or("the signer returned no certificate")?.not_after;

        let mut config: Value =
            serde_json::from_str(&kube_api::pki::kubeconfig(server, &info.ca_pem, &identity, &self.user))?;
        if let Some(namespace) = &self.namespace {
            config["contexts"][0]["context"]["namespace"] = json!(namespace);
        }
        write_new(&file, &kube_api_pki::pki::kubeconfig_yaml(&config)?)
            .map_err(|error| format!("{}: {error}", file.display()))?;

        let file = file.display();
        let expiry = expiry.strftime("%F %R UTC");
        progress.say(&format!("{file} is for {server}, is valid until {expiry}, and cannot be revoked"));
        progress.say(&self.describe_permissions(&roles));
        Ok(())
    }

    /// Checks the parameters first, because a certificate cannot be revoked once it is issued.
    fn validate(&self, file: &Path) -> Result<(), InvalidParameter> {
        if !is_subject_name(&self.user) || !self.groups.iter().all(|group| is_subject_name(group)) {
            return Err(InvalidParameter::SubjectName);
        }
        if self.groups.iter().any(|group| group == "system:masters") {
            return Err(InvalidParameter::MastersGroup);
        }
        if self.validity < MIN_VALIDITY {
            return Err(InvalidParameter::Validity);
        }
        if self.namespace.as_ref().is_some_and(|namespace| !is_namespace_name(namespace)) {
            return Err(InvalidParameter::Namespace);
        }
        if self.server.as_ref().is_some_and(|server| !server.starts_with("https://")) {
            return Err(InvalidParameter::Server);
        }
        // Unlike `exists`, this also finds a dangling symbolic link.
        if file.symlink_metadata().is_ok() {
            return Err(InvalidParameter::OutputExists { file: file.to_owned() });
        }
        Ok(())
    }

    /// Creates and approves a CertificateSigningRequest for a new key, and waits for the certificate.
    async fn issue(&self, admin: &Client) -> Result<Identity, Failure> {
        let (key_pem, request) = request::generate(&self.user, &self.groups)?;
        let object = json!({
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "CertificateSigningRequest",
            "metadata": {"generateName": "user-"},
            "spec": {
                "request": STANDARD.encode(request),
                "signerName": "kubernetes.io/kube-apiserver-client",
                "usages": ["digital signature", "client auth"],
                "expirationSeconds": i32::try_from(self.validity.as_secs()).unwrap_or(i32::MAX),
            },
        });
        let requests = objects::all::<CertificateSigningRequest>(admin);
        let name =
            requests.create(&PostParams::default(), &serde_json::from_value(object)?).await?.name_any();

        let approved = json!({"type": "Approved", "status": "True", "reason": "KubeconfigCreate"});
        let approval = Patch::Merge(json!({"status": {"conditions": [approved]}}));
        requests.patch_subresource("approval", &name, &PatchParams::default(), &approval).await?;

        let _activity = Activity::start("waiting for the certificate");
        let Ok(signed) = timeout(SIGNING_TIMEOUT, wait_for_certificate(&requests, &name)).await else {
            let message = format!(
                "the CertificateSigningRequest {name} was not signed: \
                 is kube-controller-manager running with the CA's key?"
            );
            return Err(message.into());
        };
        Ok(Identity { cert_pem: signed?, key_pem })
    }

    async fn bound_roles(&self, admin: &Client) -> Result<Vec<String>, Failure> {
        let mut bindings =
            objects::all::<ClusterRoleBinding>(admin).list(&ListParams::default()).await?.items;
        bindings.extend(objects::all::<RoleBinding>(admin).list(&ListParams::default()).await?);
        Ok(bindings.iter().filter_map(|binding| self.describe_binding(binding)).collect())
    }

    /// Describes a binding if it names the user or one of the groups.
    fn describe_binding(&self, binding: &DynamicObject) -> Option<String> {
        let subjects = binding.data["subjects"].as_array()?;
        if !subjects.iter().any(|subject| self.matches_subject(subject)) {
            return None;
        }

        let role = binding.data["roleRef"]["name"].as_str()?;
        let scope = match binding.namespace() {
            Some(namespace) => format!("namespace {namespace}"),
            None => "all namespaces".to_owned(),
        };
        Some(format!("{role} in {scope}, through the binding {}", binding.name_any()))
    }

    fn matches_subject(&self, subject: &Value) -> bool {
        match subject["kind"].as_str() {
            Some("User") => subject["name"] == self.user,
            Some("Group") => self.groups.iter().any(|group| subject["name"] == *group),
            _ => false,
        }
    }

    fn describe_permissions(&self, roles: &[String]) -> String {
        let user = &self.user;
        let namespace = self.namespace.as_deref().unwrap_or("default");
        let permissions = if roles.is_empty() {
            format!("{user} has only the permissions of every authenticated user")
        } else {
            format!("{user} has these roles:\n  {}", roles.join("\n  "))
        };

        // The examples are shell commands, so a name that would need quotes gets a placeholder.
        let is_plain = user.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.@:".contains(letter));
        let name = if is_plain { user.as_str() } else { "USER" };
        format!(
            "{permissions}\nto grant a role, for example:\n  \
             kubectl create rolebinding {name}-edit --namespace {namespace} --clusterrole edit --user {name}\n  \
             kubectl create clusterrolebinding {name}-view --clusterrole view --user {name}"
        )
    }
}

fn is_subject_name(name: &str) -> bool {
    !name.trim().is_empty() && !name.contains(char::is_control)
}

fn is_namespace_name(name: &str) -> bool {
    (1..=MAX_NAMESPACE_LENGTH).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// Polls a CertificateSigningRequest until it has a certificate, and returns that as PEM.
async fn wait_for_certificate(requests: &Api<DynamicObject>, name: &str) -> Result<String, Failure> {
    loop {
        let request = requests.get(name).await?;
        if let Some(certificate) = request.data["status"]["certificate"].as_str() {
            return Ok(String::from_utf8(STANDARD.decode(certificate)?)?);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Creates a file that only its owner can read. Fails if it exists.
fn write_new(file: &Path, text: &str) -> std::io::Result<()> {
    let mut created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(file)?;
    let written = created.write_all(text.as_bytes());
    if written.is_err() {
        // A partial file would block the next attempt. If it stays, the write's error is still the one to report.
        let _ = std::fs::remove_file(file);
    }
    written
}
