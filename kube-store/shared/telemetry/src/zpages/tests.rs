use super::*;

fn render(page: ZPage, accept: &str, flags: &[(&str, &str)]) -> Option<ZPageResponse> {
    let pages = ZPages {
        component: "kube-scheduler",
        started: "2026-01-02T03:04:05.678Z".parse().unwrap(),
        version: "v1.37.0".to_owned(),
        paths: &["/healthz", "/metrics"],
        flags: flags.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
    };
    pages.render(page, accept, "2026-01-02T04:05:08Z".parse().unwrap())
}

#[test]
fn statusz_has_text_json_and_yaml_forms() {
    let text = render(ZPage::Statusz, "", &[]).unwrap().body;
    assert!(text.starts_with("\nkube-scheduler statusz\nWarning: "), "{text}");
    assert!(text.contains("Started: Fri Jan  2 03:04:05 UTC 2026\nUp: 1 hr 01 min 02 sec\n"), "{text}");
    let expected = json!({
        "apiVersion": "config.k8s.io/v1beta1", "kind": "Statusz", "metadata": {"name": "kube-scheduler"},
        "startTime": "2026-01-02T03:04:05Z", "uptimeSeconds": 3662, "goVersion": "none", "binaryVersion": "1.37.0",
        "emulationVersion": "1.37", "paths": ["/healthz", "/metrics"],
    });
    for media_type in [JSON, YAML] {
        let accept = format!("{media_type};g=config.k8s.io;v=v1beta1;as=Statusz");
        let body = render(ZPage::Statusz, &accept, &[]).unwrap().body;
        assert_eq!(serde_saphyr::from_str::<Value>(&body).unwrap(), expected, "{body}");
    }
}

#[test]
fn zpages_are_structured_only_if_accept_names_their_kind() {
    for (accept, code, content_type, is_deprecated) in [
        ("*/*", 200, TEXT, false),
        ("application/json, */*", 200, TEXT, false),
        ("text/plain;q=0.5, application/json; as=Flagz; v=v1beta1; g=config.k8s.io", 200, JSON, false),
        ("*/*, application/yaml;as=Flagz;v=v1alpha1;g=config.k8s.io", 200, YAML, true),
        ("application/json", 406, JSON, false),
        ("application/json;as=Statusz;v=v1beta1;g=config.k8s.io", 406, JSON, false),
        ("application/json;as=Flagz;v=v2;g=config.k8s.io", 406, JSON, false),
    ] {
        let response = render(ZPage::Flagz, accept, &[]).unwrap();
        let has_warning = response.headers.iter().any(|(name, _)| *name == "warning");
        assert_eq!(
            (response.code, response.headers[0].1, has_warning),
            (code, content_type, is_deprecated),
            "{accept}"
        );
    }
}

#[test]
fn flagz_hides_secrets() {
    for (name, value, shown) in [
        ("token-auth-file", "/etc/tokens.csv", "/etc/tokens.csv"),
        ("manifest-url-header", "Authorization:Bearer x", "CLASSIFIED"),
        ("etcd-servers", "https://a:2379,https://b:2379", "https://a:2379,https://b:2379"),
        ("etcd-servers", "https://root:p,w/@a:2379", "https://CLASSIFIED@a:2379"),
        ("master", "https://root:p?w@a", "https://CLASSIFIED"),
        ("manifest-url", "https://a/pods?signature=x", "https://a/pods?CLASSIFIED"),
        ("container-runtime-endpoint", "unix:///@cri", "unix:///@cri"),
    ] {
        let text = render(ZPage::Flagz, "", &[(name, value)]).unwrap().body;
        assert!(text.ends_with(&format!("\n{name}={shown}\n")), "{text}");
    }
}

#[test]
fn feature_gate_disables_its_zpage() {
    let flags = [("feature-gates", "ComponentStatusz=true,ComponentFlagz=false")];
    assert_eq!([ZPage::Statusz, ZPage::Flagz].map(|page| render(page, "", &flags).is_some()), [true, false]);
}
