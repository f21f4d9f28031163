//! The cluster's DNS domain, which is the one cluster-wide setting that is fixed at the first start.

use serde_json::Value;

use super::settings::DeclaredSettings;
use super::{ResolvedSettings, node_name};

pub(crate) const SETTING: &str = "cluster-domain";
pub(crate) const DEFAULT: &str = "cluster.local";
/// Leaves room for `HOSTNAME.SERVICE.NAMESPACE.svc.`, with labels of 63 characters, in a name of 253.
const MAX_LENGTH: usize = 57;

/// Validates a cluster domain, and returns it in lowercase without a trailing dot. The error is the validation message.
pub fn parse(text: &str) -> Result<String, String> {
    let domain = node_name::parse(text.trim_suffix('.'))?;
    if domain.len() > MAX_LENGTH {
        return Err(format!(
            "must be at most {MAX_LENGTH} characters, so that the names of pods fit below it"
        ));
    }
    Ok(domain)
}

/// Rejects a machine that states another domain than the cluster has. The error is the validation message.
pub(crate) fn check_unchanged(declared: &DeclaredSettings, stored: &str) -> Result<(), String> {
    if let Some(declared) = declared.get(SETTING).and_then(Value::as_str)
        && parse(declared) != parse(stored)
    {
        return Err(format!(
            "--{SETTING} {declared}: this cluster's domain is {stored} and cannot change, since running pods, service \
             account tokens and certificates contain it; drop the flag, or create a new cluster"
        ));
    }
    Ok(())
}

impl ResolvedSettings {
    /// Returns the fully qualified name of the API server's Service.
    pub(crate) fn api_server_name(&self) -> String {
        format!("kubernetes.default.svc.{}", self.cluster_domain)
    }

    /// Returns the kube-apiserver argument for the issuer of tokens, unless that is the default.
    pub(crate) fn issuer_argument(&self) -> Option<String> {
        if self.cluster_domain == DEFAULT {
            return None;
        }
        Some(format!("--service-account-issuer=https://{}", self.api_server_name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_domain_is_normalized_or_rejected() {
        assert_eq!(parse("K8s.Example."), Ok("k8s.example".to_owned()));
        for invalid in ["", ".", "a..b", "a b", "a_b", &"a".repeat(MAX_LENGTH + 1)] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
