use std::path::Path;
use std::time::Duration;

use cni_client::{Attachment, Client, Config, Error, NetworkList};

/// Installs a shell-script plugin that logs each invocation to the file `calls` and then runs `body`.
fn install_plugin(dir: &Path, name: &str, body: &str) {
    let script = format!(
        "#!/bin/sh\nconfig=$(cat)\necho \"{name} $CNI_COMMAND $CNI_IFNAME $CNI_ARGS $config\" >> {}/calls\n{body}\n",
        dir.display()
    );
    let text = dir.join(format!("{name}.txt"));
    std::fs::write(&text, script).unwrap();
    // Install from a separate process to avoid `ETXTBSY`: a child forked by a concurrent test would inherit
    // our open write descriptor.
    let installed = std::process::Command::new("install").arg(&text).arg(dir.join(name)).status();
    assert!(installed.unwrap().success());
}

const RESULT: &str = r#"[ "$CNI_COMMAND" = ADD ] && echo '{"cniVersion":"1.0.0","ips":[{"address":"10.1.0.2/24","gateway":"10.1.0.1"}]}' || true"#;

fn client(dir: &Path) -> Client {
    Client::new(Config {
        plugin_dirs: vec![dir.into()],
        cache_dir: dir.join("cache"),
        plugin_timeout: Duration::from_secs(20),
    })
}

fn network(plugins: &str) -> NetworkList {
    NetworkList::parse(format!(r#"{{"cniVersion":"1.0.0","name":"net","plugins":[{plugins}]}}"#).as_bytes())
        .unwrap()
}

/// Returns the logged invocations, each as the plugin, the command and whether `prevResult` was passed.
fn calls(dir: &Path) -> Vec<String> {
    let log = std::fs::read_to_string(dir.join("calls")).unwrap_or_default();
    let brief = |line: &str| {
        let words: Vec<_> = line.split(' ').take(2).collect();
        format!("{}{}", words.join(" "), if line.contains("prevResult") { " +prev" } else { "" })
    };
    log.lines().map(brief).collect()
}

#[tokio::test]
async fn plugin_chain_runs_forward_on_add_and_reversed_on_del() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "one", RESULT);
    install_plugin(dir.path(), "two", RESULT);
    let client = client(dir.path());
    let network = network(r#"{"type":"one"},{"type":"two"}"#);
    let mut attachment = Attachment::new("c1", "/ns", "eth0");
    attachment.args.push(("K8S_POD_NAME".into(), "web".into()));

    let result = client.add(&network, &attachment).await.unwrap();
    assert_eq!(result.ips[0].address.to_string(), "10.1.0.2/24");
    client.check(&network, &attachment).await.unwrap();
    client.del(&network, &attachment).await.unwrap();
    client.del(&network, &attachment).await.unwrap();
    let expected = [
        "one ADD",
        "two ADD +prev",
        "one CHECK +prev",
        "two CHECK +prev",
        "two DEL +prev",
        "one DEL +prev",
        "two DEL",
        "one DEL",
    ];
    assert_eq!(calls(dir.path()), expected);
    let log = std::fs::read_to_string(dir.path().join("calls")).unwrap();
    assert!(log.starts_with("one ADD eth0 K8S_POD_NAME=web {"), "{log}");
    let unattached = client.check(&network, &attachment).await.unwrap_err();
    assert!(matches!(unattached, Error::NotAttached { .. }), "{unattached:?}");
}

#[tokio::test]
async fn failed_add_is_rolled_back_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "one", RESULT);
    let failing =
        r#"[ "$CNI_COMMAND" = ADD ] || exit 0; echo '{"code":11,"msg":"busy","details":"later"}'; exit 1"#;
    install_plugin(dir.path(), "two", failing);
    let network = network(r#"{"type":"one"},{"type":"two"}"#);
    let error = client(dir.path()).add(&network, &Attachment::new("c1", "/ns", "eth0")).await.unwrap_err();
    assert_eq!(error.to_string(), "plugin two failed ADD: busy; later (code 11)");
    assert!(error.is_retryable());
    assert_eq!(calls(dir.path()), ["one ADD", "two ADD +prev", "two DEL", "one DEL"]);
}

/// Returns the stdin configuration of the last invocation with this command.
fn last_config(dir: &Path, command: &str) -> serde_json::Value {
    let log = std::fs::read_to_string(dir.join("calls")).unwrap();
    let line = log.lines().rfind(|line| line.split(' ').nth(1) == Some(command)).unwrap();
    serde_json::from_str(&line[line.find('{').unwrap()..]).unwrap()
}

#[tokio::test]
async fn check_and_del_use_config_cached_at_add() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "old", RESULT);
    install_plugin(dir.path(), "new", "");
    let client = client(dir.path());
    let list = |version: &str, kind: &str| {
        let json = format!(
            r#"{{"cniVersion":"{version}","name":"net","plugins":[{{"type":"{kind}","mtu":1400,"capabilities":{{"portMappings":true}}}}]}}"#
        );
        NetworkList::parse(json.as_bytes()).unwrap()
    };
    let mut attachment = Attachment::new("c1", "/ns", "eth0");
    attachment.args.push(("K8S_POD_NAME".into(), "web".into()));
    attachment.capability_args.insert("portMappings".into(), serde_json::json!([1]));
    client.add(&list("0.4.0", "old"), &attachment).await.unwrap();
    // Simulate a changed network configuration and a restarted runtime that knows only the container ID.
    let now = list("1.0.0", "new");
    let bare = Attachment::new("c1", "", "eth0");
    client.check(&now, &bare).await.unwrap();
    client.del(&now, &bare).await.unwrap();
    client.del(&now, &bare).await.unwrap();
    assert_eq!(calls(dir.path()), ["old ADD", "old CHECK +prev", "old DEL +prev", "new DEL"]);
    let ip = serde_json::json!({"address": "10.1.0.2/24", "gateway": "10.1.0.1", "version": "4"});
    let expected = serde_json::json!({"type": "old", "mtu": 1400, "name": "net", "cniVersion": "0.4.0",
        "runtimeConfig": {"portMappings": [1]}, "prevResult": {"cniVersion": "0.4.0", "ips": [ip]}});
    assert_eq!(last_config(dir.path(), "CHECK"), expected);
    let log = std::fs::read_to_string(dir.path().join("calls")).unwrap();
    assert!(log.contains("old DEL eth0 K8S_POD_NAME=web {"), "{log}");
}

#[tokio::test]
async fn legacy_unescaped_cache_files_are_found() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "one", RESULT);
    let results = dir.path().join("cache/results");
    std::fs::create_dir_all(&results).unwrap();
    // Legacy cache files for the containers `c` and `c-1`. The base64 is a version 0.4.0 list with the plugin
    // `one`.
    let config = "eyJjbmlWZXJzaW9uIjoiMC40LjAiLCJkaXNhYmxlQ2hlY2siOmZhbHNlLCJuYW1lIjoibmV0IiwicGx1Z2lucyI6W3sidHlwZSI6Im9uZSJ9XX0=";
    for id in ["c", "c-1"] {
        let entry = format!(
            r#"{{"capabilityArgs":{{}},"cniArgs":[["A","1"]],"config":"{config}","containerId":"{id}","ifName":"eth0","kind":"cniCacheV1","netns":"/ns","networkName":"net","result":{{"cniVersion":"0.4.0","ips":[]}}}}"#
        );
        std::fs::write(results.join(format!("net-{id}-eth0")), entry).unwrap();
    }
    let client = client(dir.path());
    let now = network(r#"{"type":"one"}"#);
    // This attachment's cache file name collides with the legacy (unescaped) cache file name of the container
    // `c-1`.
    let other = NetworkList { name: "net-c".into(), ..now.clone() };
    client.add(&other, &Attachment::new("1", "/ns", "eth0")).await.unwrap();
    for id in ["c", "c-1"] {
        let attachment = Attachment::new(id, "/ns", "eth0");
        client.check(&now, &attachment).await.unwrap();
        client.del(&now, &attachment).await.unwrap();
        assert_eq!(last_config(dir.path(), "DEL")["prevResult"]["cniVersion"], "0.4.0");
    }
    client.check(&other, &Attachment::new("1", "/ns", "eth0")).await.unwrap();
    assert_eq!(std::fs::read_dir(results).unwrap().count(), 1);
}

#[tokio::test]
async fn gc_deletes_stale_attachments_and_notifies_plugins() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "one", RESULT);
    let client = client(dir.path());
    let list = |name: &str, version: &str| {
        let json = format!(r#"{{"cniVersion":"{version}","name":"{name}","plugins":[{{"type":"one"}}]}}"#);
        NetworkList::parse(json.as_bytes()).unwrap()
    };
    let attachments = ["a", "b"].map(|id| Attachment::new(id, "/ns", "eth0"));
    for attachment in &attachments {
        client.add(&list("net", "1.0.0"), attachment).await.unwrap();
    }
    client.add(&list("other", "1.0.0"), &attachments[1]).await.unwrap();
    client.gc(&list("net", "1.1.0"), &attachments[..1]).await.unwrap();
    assert_eq!(calls(dir.path())[3..], ["one DEL +prev", "one GC"]);
    let valid = serde_json::json!([{"containerID": "a", "ifname": "eth0"}]);
    assert_eq!(last_config(dir.path(), "GC")["cni.dev/valid-attachments"], valid);
    client.gc(&list("net", "1.0.0"), &[]).await.unwrap();
    assert_eq!(calls(dir.path())[5..], ["one DEL +prev"]);
}

#[tokio::test]
async fn errors_name_missing_or_broken_plugin() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "crash", "echo oops >&2; exit 2");
    install_plugin(dir.path(), "prose", "echo hello");
    let cases = [
        ("missing", "failed to find plugin \"missing\""),
        ("crash", "plugin crash returned no valid result for ADD: exit status: 2: oops"),
        ("prose", "plugin prose returned no valid result for ADD: output is not JSON"),
    ];
    for (kind, expected) in cases {
        let network = network(&format!(r#"{{"type":"{kind}"}}"#));
        let error = client(dir.path()).add(&network, &Attachment::new("c", "/ns", "eth0")).await.unwrap_err();
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}

#[tokio::test]
async fn hanging_plugin_is_killed_on_timeout() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "hang", "exec sleep 1000");
    let config = Config {
        plugin_dirs: vec![dir.path().into()],
        cache_dir: dir.path().into(),
        plugin_timeout: Duration::from_millis(200),
    };
    let error = Client::new(config).version("hang").await.unwrap_err();
    assert!(matches!(error, Error::Deadline { command: "VERSION", .. }), "{error:?}");
}

#[tokio::test]
async fn rollback_continues_past_failing_plugin() {
    let dir = tempfile::tempdir().unwrap();
    install_plugin(dir.path(), "one", RESULT);
    install_plugin(dir.path(), "two", "echo rubbish; exit 1");
    let client = client(dir.path());
    let attachment = Attachment::new("c-1", "/ns", "eth0");
    let error = client.add(&network(r#"{"type":"one"},{"type":"two"}"#), &attachment).await.unwrap_err();
    assert_eq!(error.to_string(), "plugin two returned no valid result for ADD: exit status: 1: rubbish");
    assert_eq!(calls(dir.path()), ["one ADD", "two ADD +prev", "two DEL", "one DEL"]);
    let [unfinished] = &client.cached_for(&attachment).await.unwrap()[..] else {
        panic!("its DEL is still due")
    };
    assert_eq!((unfinished.network.plugins.len(), &unfinished.result), (2, &None));
    assert_eq!(client.cached_for(&Attachment::new("1", "/ns", "eth0")).await.unwrap(), []);
    install_plugin(dir.path(), "two", "echo still rubbish");
    client.del(&unfinished.network, &attachment).await.unwrap();
    assert_eq!(client.cached().await.unwrap(), []);
}

#[tokio::test]
async fn cancelled_add_kills_plugin_children_and_stays_cached() {
    let dir = tempfile::tempdir().unwrap();
    let pid = dir.path().join("pid");
    install_plugin(
        dir.path(),
        "hang",
        &format!("sleep 1000 & echo $! > {0}.new; mv {0}.new {0}; wait", pid.display()),
    );
    let client = client(dir.path());
    let network = network(r#"{"type":"hang"}"#);
    let attachment = Attachment::new("c", "/ns", "eth0");
    tokio::select! {
        added = client.add(&network, &attachment) => panic!("{added:?}"),
        () = wait_until(|| pid.exists()) => {}
    }
    let status = format!("/proc/{}/status", std::fs::read_to_string(pid).unwrap().trim());
    wait_until(|| !std::fs::read_to_string(&status).is_ok_and(|status| !status.contains("zombie"))).await;
    assert_eq!(client.cached().await.unwrap().len(), 1);
}

async fn wait_until(holds: impl Fn() -> bool) {
    let poll = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
}
