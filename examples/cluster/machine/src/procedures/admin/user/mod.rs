//! Implements `cluster kubeconfig create`, which issues a client certificate through a CertificateSigningRequest.

mod request;

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleBinding};
use kube::api::{DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use kube_api::pki::Identity;
use kube_api_pki::pki::Certificate;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::progress::Progress;
use kube_node::internal::ClusterInfo;
use serde_json::{Value, json};

use super::ClusterAdminAccess;

/// The shortest validity that the API accepts.
const MIN_VALIDITY: Duration = Duration::from_secs(600);
/// Signing takes milliseconds, or as long as a controller manager failover.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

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
        let default = || PathBuf::from(format!("{}.kubeconfig", self.user.replace('/', "_")));
        let file = self.output.clone().unwrap_or_else(default);
        self.validate(&file)?;

        let admin = administrator.client().await?;
        let info = objects::namespaced::<ConfigMap>(&admin, "kube-public").get("cluster-info").await?;
        let info = ClusterInfo::read(&serde_json::from_value(info.data["data"].clone())?)?;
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

    fn validate(&self, file: &Path) -> Result<(), Failure> {
        let is_invalid = |name: &String| name.trim().is_empty() || name.contains(char::is_control);
        let is_label = |name: &String| {
            (1..=63).contains(&name.len())
                && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        };

        let refusal = if self.groups.iter().chain([&self.user]).any(is_invalid) {
            "a user or group name is empty, or has a control character".to_owned()
        } else if self.groups.iter().any(|group| group == "system:masters") {
            "the group system:masters bypasses RBAC, so its access could never be withdrawn: bind the role cluster-admin instead".to_owned()
        } else if self.validity < MIN_VALIDITY {
            "--validity must be at least 10m".to_owned()
        } else if !self.namespace.iter().all(is_label) {
            "--namespace must be the name of a namespace".to_owned()
        } else if self.server.as_ref().is_some_and(|server| !server.starts_with("https://")) {
            "--server must start with https://".to_owned()
        } else if file.symlink_metadata().is_ok() {
            format!("{} exists: remove it, or choose another --output", file.display())
        } else {
            return Ok(());
        };
        Err(refusal.into())
    }

    async fn issue(&self, admin: &Client) -> Result<Identity, Failure> {
        let (key_pem, request) = request::generate(&self.user, &self.groups)?;
        let object = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"generateName": "user-"},
            "spec": {"request": STANDARD.encode(request), "signerName": "kubernetes.io/kube-apiserver-client",
                "usages": ["digital signature", "client auth"],
                "expirationSeconds": i32::try_from(self.validity.as_secs()).unwrap_or(i32::MAX)}});
        let requests = objects::all::<CertificateSigningRequest>(admin);
        let name =
            requests.create(&PostParams::default(), &serde_json::from_value(object)?).await?.name_any();

        let approval = json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "KubeconfigCreate"}]}});
        requests
            .patch_subresource("approval", &name, &PatchParams::default(), &Patch::Merge(approval))
            .await?;

        let _activity = Activity::start("waiting for the certificate");
        let signed = async {
            loop {
                if let Some(certificate) = requests.get(&name).await?.data["status"]["certificate"].as_str() {
                    return Ok::<_, Failure>(String::from_utf8(STANDARD.decode(certificate)?)?);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };

        let unsigned = |_| {
            format!(
                "the CertificateSigningRequest {name} was not signed: is kube-controller-manager running with the CA's key?"
            )
        };
        Ok(Identity {
            cert_pem: tokio::time::timeout(SIGNING_TIMEOUT, signed).await.map_err(unsigned)??,
            key_pem,
        })
    }

    async fn bound_roles(&self, admin: &Client) -> Result<Vec<String>, Failure> {
        let mut bindings =
            objects::all::<ClusterRoleBinding>(admin).list(&ListParams::default()).await?.items;
        bindings.extend(objects::all::<RoleBinding>(admin).list(&ListParams::default()).await?);
        Ok(bindings.iter().filter_map(|binding| self.describe_binding(binding)).collect())
    }

    /// Describes a binding if it names the user or one of the groups.
    fn describe_binding(&self, binding: &DynamicObject) -> Option<String> {
        let is_match = |subject: &&Value| match subject["kind"].as_str() {
            Some("User") => subject["name"] == self.user,
            Some("Group") => self.groups.iter().any(|group| subject["name"] == *group),
            _ => false,
        };
        binding.data["subjects"].as_array()?.iter().find(is_match)?;

        let scope =
            binding.namespace().map_or("all namespaces".to_owned(), |name| format!("namespace {name}"));
        Some(format!(
            "{} in {scope}, through the binding {}",
            binding.data["roleRef"]["name"].as_str()?,
            binding.name_any()
        ))
    }

    fn describe_permissions(&self, roles: &[String]) -> String {
        let user = &self.user;
        let namespace = self.namespace.as_deref().unwrap_or("default");
        let has = match roles.is_empty() {
            true => format!("{user} has only the permissions of every authenticated user"),
            false => format!("{user} has these roles:\n  {}", roles.join("\n  ")),
        };

        let is_plain = user.chars().all(|char| char.is_ascii_alphanumeric() || "-_.@:".contains(char));
        let word = if is_plain { user.as_str() } else { "USER" };
        format!(
            "{has}\nto grant a role, for example:\n  \
             kubectl create rolebinding {word}-edit --namespace {namespace} --clusterrole edit --user {word}\n  \
             kubectl create clusterrolebinding {word}-view --clusterrole view --user {word}"
        )
    }
}

fn write_new(file: &Path, text: &str) -> std::io::Result<()> {
    let mut created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(file)?;
    created.write_all(text.as_bytes()).inspect_err(|_| drop(std::fs::remove_file(file)))
}
