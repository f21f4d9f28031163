use super::cleaner::{UnreferencedToken, next_action};
use super::*;
use crate::config::Config;
use crate::runner::Object;
use serde_json::{Value, json};

fn secret(data: Value, labels: Value) -> Arc<Secret> {
    let annotations = json!({ACCOUNT_NAME_ANNOTATION: "bot"});
    let metadata = json!({"name": "tok", "namespace": "ns", "uid": "s", "annotations": annotations, "labels": labels,
        "creationTimestamp": "2020-01-01T00:00:00Z"});
    Arc::new(
        serde_json::from_value(json!({"metadata": metadata, "type": TOKEN_SECRET_TYPE, "data": data}))
            .unwrap(),
    )
}

fn account() -> Arc<ServiceAccount> {
    let metadata = json!({"name": "bot", "namespace": "ns", "uid": "a"});
    let secrets = json!([{"name": "tok"}, {"name": "other"}]);
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "secrets": secrets})).unwrap())
}

#[test]
fn token_secret_is_populated_once() {
    let incomplete = |secret: Arc<Secret>, token: Option<&str>| TokenSecretReconcileInput::Incomplete {
        secret,
        account: account(),
        token: token.map(str::to_owned),
    };
    let filled = plan(&incomplete(secret(json!({"mine": "eA=="}), json!({})), Some("T")), "CA");
    let [Action::Update(object)] = &filled.actions[..] else { panic!("{filled:?}") };
    let filled: &Secret = object.get().unwrap();
    let data = filled.data.clone().unwrap();
    let text = |key: &str| String::from_utf8(data[key].0.clone()).unwrap();
    assert_eq!(["ca.crt", "namespace", "token", "mine"].map(text), ["CA", "ns", "T", "x"]);
    assert_eq!(annotation(&filled.metadata, ACCOUNT_UID_ANNOTATION), Some("a"));
    assert_eq!(plan(&incomplete(Arc::new(filled.clone()), None), "CA"), Plan::nothing());
}

#[test]
fn orphaned_token_secret_is_deleted_and_reference_removed() {
    let orphan = plan(&TokenSecretReconcileInput::Orphan(secret(json!({}), json!({}))), "");
    assert!(
        matches!(&orphan.actions[..], [Action::Delete(delete)] if delete.target.uid == "s"),
        "{orphan:?}"
    );
    let gone = plan(&TokenSecretReconcileInput::Gone("tok".into(), vec![account()]), "");
    let [Action::Update(Object::ServiceAccount(account))] = &gone.actions[..] else { panic!("{gone:?}") };
    assert_eq!(secrets_of(account), [Key::new("ns", "other")]);
}

#[test]
fn unused_legacy_token_is_invalidated_then_deleted() {
    let check = |tracked: &str, labels: Value, expected: &str| {
        let view = UnreferencedToken {
            secret: secret(json!({}), labels.clone()),
            tracked_since: tracked.parse().unwrap(),
        };
        let found = match next_action(
            &view,
            Config::default().legacy_token_period,
            "2026-06-01T12:00:00Z".parse().unwrap(),
        ) {
            None => "kept".to_owned(),
            Some(Action::Patch(patch)) => patch.body["metadata"]["labels"].to_string(),
            Some(Action::Delete(_)) => "deleted".to_owned(),
            other => panic!("{other:?}"),
        };
        assert_eq!(found, expected, "{tracked} {labels}");
    };
    let used = "kubernetes.io/legacy-token-last-used";
    let invalid = "kubernetes.io/legacy-token-invalid-since";
    let marked = r#"{"kubernetes.io/legacy-token-invalid-since":"2026-06-01"}"#;
    check("2024-01-01", json!({}), marked);
    check("2025-06-01", json!({}), "kept");
    check("2024-01-01", json!({used: "2025-06-01"}), "kept");
    check("2024-01-01", json!({used: "2025-05-31"}), marked);
    check("2024-01-01", json!({used: "yesterday"}), "kept");
    check("2024-01-01", json!({invalid: "2025-06-02"}), "kept");
    check("2024-01-01", json!({invalid: "2025-05-31"}), "deleted");
}
