use super::*;
use k8s_openapi::ByteString;
use serde_json::json;

fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

fn token(name: &str, data: &[(&str, &str)]) -> Secret {
    let plain =
        [("token-id", "abcdef"), ("token-secret", "0123456789abcdef"), ("usage-bootstrap-signing", "true")];
    let data: BTreeMap<_, _> =
        plain.iter().chain(data).map(|(key, value)| (*key, ByteString(value.as_bytes().to_vec()))).collect();
    let metadata = json!({"name": name, "namespace": "kube-system"});
    serde_json::from_value(json!({"metadata": metadata, "type": TOKEN_SECRET_TYPE, "data": data})).unwrap()
}

#[test]
fn bootstrap_signer_uses_only_valid_signing_tokens() {
    let check = |name: &str, data: &[(&str, &str)], expected: bool| {
        assert_eq!(signing_credentials(&token(name, data), now()).is_some(), expected, "{name} {data:?}");
    };
    check("bootstrap-token-abcdef", &[], true);
    check("bootstrap-token-ABCDEF", &[], false);
    check("abcdef", &[], false);
    check("bootstrap-token-abcdef", &[("usage-bootstrap-signing", "false")], false);
    check("bootstrap-token-abcdef", &[("token-secret", "")], false);
    check("bootstrap-token-abcdef", &[("expiration", "2026-01-02T00:00:00Z")], true);
    check("bootstrap-token-abcdef", &[("expiration", "2025-12-31T00:00:00Z")], false);
    check("bootstrap-token-abcdef", &[("expiration", "soon")], false);
}

#[test]
fn cluster_info_has_one_signature_per_token() {
    let data = json!({"kubeconfig": "config", "jws-kubeconfig-gone00": "x", "mine": "y"});
    let map: ConfigMap = serde_json::from_value(json!({"data": data})).unwrap();
    let tokens = BTreeMap::from([("abcdef".to_owned(), "0123456789abcdef".to_owned())]);
    let new = with_signatures(&map, &tokens).unwrap();
    let data = new.data.clone().unwrap();
    assert_eq!(
        data.keys().map(String::as_str).collect::<Vec<_>>(),
        ["jws-kubeconfig-abcdef", "kubeconfig", "mine"]
    );
    let parts: Vec<&str> = data["jws-kubeconfig-abcdef"].split('.').collect();
    assert_eq!((parts[0], parts[1], parts[2].len()), ("eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9", "", 43));
    assert_eq!(with_signatures(&new, &tokens), None);
    assert_eq!(with_signatures(&ConfigMap::default(), &tokens), None, "there is nothing to sign");
}

#[tokio::test]
async fn token_cleaner_ignores_non_token_secret_with_same_name() {
    let key = Key::new(TOKEN_NAMESPACE, "bootstrap-token-abcdef");
    let mut expired = token("bootstrap-token-abcdef", &[("expiration", "2025-12-31T00:00:00Z")]);
    expired.metadata.resource_version = Some("1".to_owned());
    let other = Secret { type_: Some("Opaque".to_owned()), ..expired.clone() };
    for (secret, is_cleaned) in [(expired, true), (other, false)] {
        let cleaner = TokenCleaner { secrets: Informer::default() };
        cleaner.secrets.replace(vec![secret], 1);
        assert_eq!(cleaner.observe(&key).await.unwrap().is_some(), is_cleaned);
    }
}
