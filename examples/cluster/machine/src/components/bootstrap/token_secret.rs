//! Builds the Secret of a bootstrap token. Does no I/O.

use jiff::Timestamp;
use kube_node::internal::BootstrapToken;
use serde_json::{Value, json};

use super::rbac::BOOTSTRAPPERS;

pub(crate) const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";

pub(crate) fn name(id: &str) -> String {
    format!("bootstrap-token-{id}")
}

/// Returns the Secret of a token that has no usages yet.
pub(crate) fn disabled(
    token: &BootstrapToken,
    expires: Option<Timestamp>,
    description: Option<String>,
) -> Value {
    let mut data =
        json!({"token-id": token.id(), "token-secret": token.secret(), "auth-extra-groups": BOOTSTRAPPERS});

    if let Some(expires) = expires {
        data["expiration"] = expires.round(jiff::Unit::Second).unwrap_or(expires).to_string().into();
    }
    if let Some(description) = description {
        data["description"] = description.into();
    }

    json!({"metadata": {"name": name(token.id())}, "type": SECRET_TYPE, "stringData": data})
}

/// Adds the usages that joining needs to a Secret or a patch.
pub(crate) fn enable(secret: &mut Value) {
    for usage in ["usage-bootstrap-authentication", "usage-bootstrap-signing"] {
        secret["stringData"][usage] = "true".into();
    }
}
