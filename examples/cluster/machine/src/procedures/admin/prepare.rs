//! Implements `cluster prepare`, which writes the files for an unattended install.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::record_prepared_ca;
use kube_cluster_programs::failure::{Error, ErrorKind};
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{json_file, kubeconfig};
use kube_node::internal::{BootstrapToken, KeyHash};

use super::token::format_token;
use crate::components::bootstrap::discover;
use crate::components::bootstrap::prepared_tokens::{FILE, PreparedToken, PreparedTokens};
use crate::config::CertificateKey;
use crate::state::{node_name, pki, store};

/// A cluster whose machines get their files beforehand, and then start in any order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UnattendedInstall {
    /// The first machine's address, as `HOST[:PORT]`.
    pub address: String,
    /// Whether further control plane nodes will join. Default: `false`.
    pub control_plane: bool,
    /// The tokens' lifetime, counted from their creation. At least a second. Default: 24 hours.
    pub ttl: Duration,
}

/// The outcome of [`UnattendedInstall::write`]. It holds no secret.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PreparedInstall {
    /// The hash of the new CA's public key.
    pub ca_hash: KeyHash,
    /// When the tokens expire.
    pub expires: Timestamp,
}

impl UnattendedInstall {
    /// Describes a cluster with one control plane node, at `address`.
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into(), control_plane: false, ttl: Duration::from_secs(24 * 3600) }
    }

    /// Creates `dir` with a new CA and new tokens. Its subdirectories `first`, `worker` and, if requested,
    /// `control-plane` hold the files for the data directory of a machine in that role.
    ///
    /// # Errors
    /// Fails if `dir` has any content, or if the address or the lifetime is invalid.
    pub fn write(&self, dir: &Path) -> Result<PreparedInstall, Error> {
        if dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::new(
                ErrorKind::Refused,
                format!("{} is not empty; nothing was changed", dir.display()),
            ));
        }
        if self.ttl.as_secs() == 0 {
            return Err(Error::new(
                ErrorKind::Refused,
                "prepared tokens must expire: give a lifetime such as 24h",
            ));
        }

        Ok(self.write_files(dir)?)
    }

    fn write_files(&self, dir: &Path) -> Result<PreparedInstall, Failure> {
        let server: http::Uri = discover::url(&self.address)?.parse()?;
        let expires = Timestamp::now().checked_add(self.ttl)?.round(jiff::Unit::Second)?;

        let first = dir.join("first");
        make_private(dir)?;
        write_config(&first, &first_config(&server))?;

        let ca_hash = KeyHash::of_certificate(pki::open(&first)?.ca_pem())?;
        // The first machine makes its own, so this key need not travel.
        json_file::remove(&first.join("pki/sa.key"))?;
        record_prepared_ca(&first.join("pki"))?;

        let worker = self.write_role(&dir.join("worker"), ca_hash, None)?;
        let mut tokens =
            PreparedTokens { ca_hash: ca_hash.to_string(), expires, worker, control_plane: None };
        if self.control_plane {
            let key = CertificateKey::generate()?.to_string();
            tokens.control_plane = Some(self.write_role(&dir.join("control-plane"), ca_hash, Some(key))?);
        }

        json_file::write(&first.join(FILE), &tokens)?;
        Ok(PreparedInstall { ca_hash, expires })
    }

    /// Writes the config file of a joining machine, with a new token.
    fn write_role(
        &self,
        dir: &Path,
        ca_hash: KeyHash,
        certificate_key: Option<String>,
    ) -> Result<PreparedToken, Failure> {
        let token = format_token(&BootstrapToken::generate()?);
        let mut lines = vec![
            format!("address: {:?}", self.address),
            format!("token: {token}"),
            format!("ca-hash: {ca_hash}"),
            format!("wait: {}s", self.ttl.as_secs()),
        ];
        if let Some(key) = &certificate_key {
            lines.extend(["control-plane: true".to_owned(), format!("certificate-key: {key}")]);
        }

        write_config(dir, &lines)?;
        Ok(PreparedToken { token, certificate_key })
    }
}

/// Returns whether a data directory has the first machine's prepared files, and has never been started.
pub fn is_only_prepared(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
        && !store::exists(data_dir)
        && matches!(node_name::recorded(data_dir), Ok(None))
}

/// Returns the lines of the first machine's config file, which make it serve at the address that the others join.
fn first_config(server: &http::Uri) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(host) = server.host() {
        // A URL has an IPv6 address in brackets, and a certificate does not.
        lines.push(format!("tls-san: [{:?}]", host.trim_matches(['[', ']'])));
    }
    if let Some(port) = server.port_u16() {
        lines.push(format!("secure-port: {port}"));
    }
    lines
}

fn write_config(dir: &Path, lines: &[String]) -> Result<(), Failure> {
    make_private(dir)?;

    let path = dir.join("config.yaml");
    let text = lines.join("\n") + "\n";
    kubeconfig::replace(&path, &text).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepare_gives_workers_no_control_plane_secret_and_never_overwrites() {
        let dir = tempfile::tempdir().unwrap();
        let install =
            UnattendedInstall { control_plane: true, ..UnattendedInstall::new("[2001:db8::1]:7443") };
        let prepared = install.write(dir.path()).unwrap();
        assert!(install.write(dir.path()).is_err_and(|error| error.kind() == crate::ErrorKind::Refused));

        let tokens: PreparedTokens = json_file::read(&dir.path().join("first").join(FILE)).unwrap().unwrap();
        let secret = tokens.control_plane.unwrap();
        let worker = std::fs::read_to_string(dir.path().join("worker/config.yaml")).unwrap();

        assert!(worker.contains(&tokens.worker.token) && worker.contains(&prepared.ca_hash.to_string()));
        assert!(!worker.contains(&secret.token) && !worker.contains(&secret.certificate_key.unwrap()));
    }

    #[test]
    fn prepare_writes_nothing_for_invalid_address_or_lifetime() {
        let dir = tempfile::tempdir().unwrap();
        for (address, seconds) in [("a b", 60), ("one", 0), ("one", u64::MAX)] {
            let install =
                UnattendedInstall { ttl: Duration::from_secs(seconds), ..UnattendedInstall::new(address) };
            assert!(install.write(dir.path()).is_err());
        }
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
