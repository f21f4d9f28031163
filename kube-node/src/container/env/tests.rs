use serde_json::{Value, from_value, json};

use super::*;

/// Resolves a container's environment, with `data` in the ConfigMap `m`.
fn resolve_with(data: Value, container: Value) -> Result<Vec<(String, String)>> {
    let mut sources = EnvVarSources::default();
    sources.objects.config_maps.insert("m".to_owned(), from_value(json!({"data": data})).unwrap());
    resolve(&Pod::default(), &from_value(container).unwrap(), &sources, &mut budget(usize::MAX))
}

#[test]
fn own_service_named_kubernetes_replaces_api_server_in_env() {
    for (own_ip, expected) in [("10.0.0.2", "10.0.0.2"), ("None", "10.0.0.1")] {
        let services = [("own", own_ip), ("default", "10.0.0.1")].map(|(namespace, ip)| {
            let metadata = json!({"name": "kubernetes", "namespace": namespace});
            let spec = json!({"clusterIP": ip, "ports": [{"port": 443}]});
            from_value::<Service>(json!({"metadata": metadata, "spec": spec})).unwrap().into()
        });
        let variables = service_variables(&Pod::default(), &services, &mut budget(usize::MAX)).unwrap();
        assert_eq!(variables["KUBERNETES_SERVICE_HOST"], expected);
    }
}

#[test]
fn env_extends_or_falls_back_to_env_from() {
    let absent = json!({"secretKeyRef": {"name": "s", "key": "k", "optional": true}});
    let env = json!([{"name": "A", "valueFrom": absent}, {"name": "B", "value": "$(B):c"}]);
    let container = json!({"name": "c", "envFrom": [{"configMapRef": {"name": "m"}}], "env": env});

    let resolved = resolve_with(json!({"A": "a", "B": "b"}), container).unwrap();
    assert_eq!(json!(resolved), json!([["A", "a"], ["B", "b:c"]]));
}

#[test]
fn env_that_repeats_a_large_value_fails_with_the_cause() {
    let check = |field: &str, entry: Value, expected: &str| {
        let container =
            json!({"name": "c", "envFrom": [{"configMapRef": {"name": "m"}}], field: vec![entry; 100]});
        let error = resolve_with(json!({"A": "x".repeat(100_000)}), container).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("{expected}: the container's environment and arguments exceed 6Mi")
        );
    };

    check("env", json!({"name": "A", "value": "$(A)$(A)"}), "variable A");
    check("env", json!({"name": "B", "value": "$(A)"}), "variable B");
    check(
        "env",
        json!({"name": "C", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "A"}}}),
        "variable C",
    );
    check("envFrom", json!({"prefix": "P", "configMapRef": {"name": "m"}}), "envFrom");
}

#[test]
fn env_of_service_links_is_limited() {
    let ports = Vec::from_fn(100, |index| json!({"port": index + 1}));
    let service = json!({"metadata": {"name": "s"}, "spec": {"clusterIP": "10.0.0.2", "ports": ports}});
    let services = vec![from_value::<Service>(service).unwrap().into()];
    let sources = EnvVarSources { services, ..EnvVarSources::default() };

    let error = resolve(&Pod::default(), &Container::default(), &sources, &mut budget(1024)).unwrap_err();
    assert!(error.to_string().starts_with("Service variables (enableServiceLinks): "), "{error}");
}
