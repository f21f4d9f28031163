use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::Identity;
use super::sec1::to_sec1;

/// Builds a kubeconfig with inline credentials for `user` and the API server URL `server`. The output is
/// JSON, which is valid YAML; see [`merge_kubeconfig`](super::merge_kubeconfig) for human-readable YAML.
pub fn kubeconfig(server: &str, ca_pem: &str, identity: &Identity, user: &str) -> String {
    let context = format!("{user}@kubernetes");
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "kubernetes", "cluster": {
            "server": server, "certificate-authority-data": STANDARD.encode(ca_pem)}}],
        "users": [{"name": user, "user": {
            "client-certificate-data": STANDARD.encode(&identity.cert_pem),
            "client-key-data": STANDARD.encode(to_sec1(&identity.key_pem))}}],
        "contexts": [{"name": context, "context": {"cluster": "kubernetes", "user": user}}],
        "current-context": context,
    });
    format!("{config:#}\n")
}
