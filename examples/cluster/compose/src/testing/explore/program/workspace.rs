//! The directory, certificates and ports of one run of a program.

use std::ffi::{OsStr, OsString};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::{fs, io};

use k8s_openapi::ByteString;
use kube_api::pki::{Identity, Pki};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use super::ports::Ports;
use crate::Failure;

/// controller-runtime looks for its serving certificate here, below `TMPDIR`.
const CERT_DIR: &str = "k8s-webhook-server/serving-certs";
/// Variables that could lead the program to another cluster.
const REMOVED_VARIABLES: [&str; 3] =
    ["KUBERNETES_MASTER", "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"];

pub(super) struct Workspace {
    dir: TempDir,
    ports: Ports,
    pub(super) pki: Pki,
    /// The certificate for 127.0.0.1, of both the API server and the webhooks.
    pub(super) serving: Identity,
    pub(super) webhook_port: u16,
}

impl Workspace {
    pub(super) fn new(webhook_port: Option<u16>) -> Result<Self, Failure> {
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let dir = builder.prefix("explore-").tempdir()?;

        let pki = Pki::open(dir.path().join("pki"), jiff::Timestamp::now())?;
        let serving = pki.server("serving", "localhost", &["localhost"], &[Ipv4Addr::LOCALHOST.into()])?;

        let certs = dir.path().join(CERT_DIR);
        fs::create_dir(dir.path().join(".kube"))?;
        fs::create_dir_all(&certs)?;
        fs::write(certs.join("tls.crt"), &serving.cert_pem)?;
        fs::write(certs.join("tls.key"), &serving.key_pem)?;
        fs::write(certs.join("ca.crt"), pki.ca_pem())?;

        let ports = Ports::default();
        let webhook_port = match webhook_port {
            Some(port) => port,
            None => ports.reserve()?,
        };
        Ok(Self { dir, ports, pki, serving, webhook_port })
    }

    pub(super) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join(".kube/config")
    }

    /// Points the admission or conversion webhooks of an object that name a Service at the program. Returns
    /// their number.
    pub(super) fn redirect_webhooks(&self, object: &mut Value) -> usize {
        let webhooks = match object["kind"].as_str() {
            Some("CustomResourceDefinition") => {
                object.pointer_mut("/spec/conversion/webhook").map(std::slice::from_mut)
            }
            Some("MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration") => {
                object.get_mut("webhooks").and_then(Value::as_array_mut).map(Vec::as_mut_slice)
            }
            _ => None,
        };

        let mut count = 0;
        for webhook in webhooks.unwrap_or_default() {
            let Some(config) = webhook.get_mut("clientConfig") else { continue };
            if !config["service"].is_object() {
                continue;
            }

            let path = config["service"]["path"].as_str().unwrap_or_default();
            let url = format!("https://127.0.0.1:{}{path}", self.webhook_port);
            *config = json!({"url": url, "caBundle": ByteString(self.pki.ca_pem().into())});
            count += 1;
        }
        count
    }

    pub(super) fn command(&self, words: &[OsString]) -> Result<Command, Failure> {
        let (program, arguments) = words.split_first().ok_or("no program is given")?;
        let mut command = Command::new(program);
        for argument in arguments {
            command.arg(self.expand(argument)?);
        }

        // A program that ignores KUBECONFIG would find the user's own cluster in the real home directory.
        command
            .env("KUBECONFIG", self.kubeconfig())
            .env("HOME", self.dir.path())
            .env("TMPDIR", self.dir.path());
        for variable in REMOVED_VARIABLES {
            command.env_remove(variable);
        }
        Ok(command)
    }

    fn expand(&self, argument: &OsStr) -> io::Result<OsString> {
        let Some(text) = argument.to_str() else { return Ok(argument.to_owned()) };
        let mut text = text
            .replace("{kubeconfig}", &self.kubeconfig().to_string_lossy())
            .replace("{cert-dir}", &self.dir.path().join(CERT_DIR).to_string_lossy())
            .replace("{webhook-port}", &self.webhook_port.to_string());

        while text.contains("{free-port}") {
            text = text.replacen("{free-port}", &self.ports.reserve()?.to_string(), 1);
        }
        Ok(text.into())
    }
}
