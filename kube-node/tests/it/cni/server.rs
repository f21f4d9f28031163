use std::process::ExitCode;
use std::sync::Arc;

use kube_node::adapter::cni::{CniServer, conflist, run_plugin};
use kube_node::seam::NetworkPlugin;
use kube_node::testing::FakeNetwork;
use serde_json::{Value, json};

/// Invokes the CNI plugin as a container runtime would, and returns its output.
async fn call(command: &str, config: &Value) -> Value {
    let env =
        [("CNI_COMMAND", command), ("CNI_CONTAINERID", "a"), ("CNI_NETNS", "/ns"), ("CNI_IFNAME", "eth0")];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config = config.to_string();
    let run = move || {
        let mut stdout = Vec::new();
        let exit = run_plugin(env, config.as_bytes(), &mut stdout);
        let printed: Value = serde_json::from_slice(&stdout).unwrap_or_default();
        assert_eq!(exit == ExitCode::SUCCESS, printed.get("code").is_none(), "{printed}");
        printed
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

fn with_field(config: &Value, key: &str, value: Value) -> Value {
    let mut config = config.clone();
    config[key] = value;
    config
}

#[tokio::test]
async fn cni_server_exposes_network_plugin_over_cni_protocol() {
    let dir = tempfile::tempdir().unwrap();
    let network = Arc::new(FakeNetwork::default());
    let socket = dir.path().join("cni.sock");
    let config = with_field(&conflist("net", &socket)["plugins"][0], "cniVersion", json!("1.1.0"));
    for (command, code) in [("ADD", 11), ("DEL", 11), ("STATUS", 50)] {
        assert_eq!(call(command, &config).await["code"], code, "{command} without a server");
    }
    assert_eq!(call("DEL", &with_field(&config, "delWithoutServer", json!(true))).await, Value::Null);
    tokio::spawn(CniServer::new(network.clone()).listen(&socket).unwrap());
    assert_eq!(call("STATUS", &config).await["msg"], "there is no pod range yet");
    network.configure(&["10.1.0.0/24".parse().unwrap()]).await.unwrap();
    assert_eq!(call("STATUS", &config).await, Value::Null);
    assert_eq!(call("ADD", &config).await["ips"], json!([{"address": "10.1.0.2/32", "interface": 0}]));
    assert_eq!(
        call("ADD", &with_field(&config, "cniVersion", json!("0.4.0"))).await["ips"][0]["version"],
        "4"
    );
    assert_eq!(call("CHECK", &config).await, Value::Null);
    for (command, config, code) in [
        ("ADD", with_field(&config, "cniVersion", json!("0.2.0")), 1),
        ("ADD", with_field(&config, "runtimeConfig", json!({"portMappings": [{"hostPort": 70_000}]})), 7),
        ("GC", config.clone(), 7),
        ("RESET", config.clone(), 4),
    ] {
        assert_eq!(call(command, &config).await["code"], code, "{command} {config}");
    }
    assert_eq!(call("DEL", &config).await, Value::Null);
    assert!(network.sandboxes().is_empty() && call("CHECK", &config).await["code"] == 999);
}
