use k8s_openapi::api::core::v1::ConfigMap;

use super::*;

fn config_map(data: &str) -> String {
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: c}}, data: {{{data}}}}}")
}

/// Opens the editor, and returns the request that saves the text after one replacement.
async fn edited(console: &Console, from: &str, to: &str) -> Value {
    let target = core_target("configmaps", "c");
    let base = call(console, "object", json!({"target": target})).await["yaml"].take();
    let yaml = base.as_str().expect("YAML").replace(from, to);
    json!({"target": target, "base": base, "yaml": yaml, "dryRun": false})
}

async fn stored(cluster: &TestCluster) -> Value {
    json!(cluster.get::<ConfigMap>("c").await.expect("the ConfigMap").data)
}

#[tokio::test(start_paused = true)]
async fn edit_dry_run_shows_diff_and_saves_nothing() {
    let (cluster, console) = cluster(&config_map("a: old")).await;
    let mut edit = edited(&console, "a: old", "a: new").await;
    edit["dryRun"] = true.into();
    let review = call(&console, "edit", edit).await;
    assert!(review["diff"].to_string().contains(r#""-  a: old","+  a: new""#), "{review}");
    assert_eq!(stored(&cluster).await, json!({"a": "old"}));
}

#[tokio::test(start_paused = true)]
async fn edit_keeps_concurrent_changes_and_overwrites_only_seen_conflicts() {
    let (cluster, console) = cluster(&config_map("a: old, b: old")).await;
    let mut edit = edited(&console, "a: old", "a: mine").await;
    for theirs in ["first", "second"] {
        cluster.apply(&config_map(&format!("a: {theirs}, b: theirs"))).await.unwrap();
        let mut refused = call(&console, "edit", edit.clone()).await;
        assert_eq!((&refused["saved"], &refused["conflicts"][0]["path"]), (&json!(false), &json!("data.a")));
        assert_eq!(stored(&cluster).await["a"], theirs);
        edit["overwrite"] = refused["conflicts"].take();
    }
    assert_eq!(call(&console, "edit", edit).await["saved"], true);
    assert_eq!(stored(&cluster).await, json!({"a": "mine", "b": "theirs"}));
}

#[tokio::test(start_paused = true)]
async fn edit_is_refused_with_the_cause() {
    let (_cluster, console) = cluster(&config_map("a: old")).await;
    for (from, to, expected) in [
        ("name: c", "name: other", "metadata.name cannot be changed"),
        ("\ndata:", "\ndatta:", "unknown field"),
        ("a: old", "a: [", "YAML"),
        ("uid: ", "uid: other-", "metadata.uid cannot be changed"),
    ] {
        let response = call(&console, "edit", edited(&console, from, to).await).await;
        assert!(response["error"].to_string().contains(expected), "{to}: {response}");
    }
    let mut replaced = edited(&console, "uid: ", "uid: other-").await;
    replaced["base"] = replaced["yaml"].clone();
    assert!(call(&console, "edit", replaced).await["error"].to_string().contains("created again"));
}
