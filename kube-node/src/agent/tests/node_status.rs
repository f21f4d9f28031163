//! Tests of the Node status when other clients change the Node.

use tokio::time::sleep;

use super::*;

impl KubeletFixture {
    fn node(&self) -> Value {
        self.api.get("nodes", "", "n1").expect("the node")
    }

    /// Changes the Node, and returns it after the kubelet's next status check.
    async fn edit_node(&self, edit: impl FnOnce(&mut Value)) -> Value {
        let mut node = self.node();
        edit(&mut node);
        self.api.put("nodes", node);
        sleep(Duration::from_secs(11)).await;
        self.node()
    }
}

#[tokio::test(start_paused = true)]
async fn node_fields_removed_by_another_client_are_restored() {
    let cluster = KubeletFixture::new();
    cluster.start();
    sleep(Duration::from_secs(1)).await;
    let before = cluster.node();
    for (parent, field) in [
        ("/status", "addresses"),
        ("/status", "nodeInfo"),
        ("/status/capacity", "cpu"),
        ("/status/allocatable", "pods"),
        ("/metadata/labels", "kubernetes.io/arch"),
    ] {
        let remove =
            |node: &mut Value| drop(node.pointer_mut(parent).and_then(|p| p.as_object_mut()?.remove(field)));
        let after = cluster.edit_node(remove).await;
        assert_eq!(after.pointer(parent).map(|p| &p[field]), before.pointer(parent).map(|p| &p[field]));
    }
}

#[tokio::test(start_paused = true)]
async fn node_fields_dropped_by_api_server_are_not_resent() {
    let mut cluster = KubeletFixture::new();
    cluster.api.dropped_status_fields = &["declaredFeatures"];
    cluster.start();
    sleep(Duration::from_secs(1)).await;
    let before = cluster.node();
    sleep(Duration::from_secs(200)).await;
    assert_eq!(cluster.node(), before);
}

#[tokio::test(start_paused = true)]
async fn node_changes_are_recorded_as_events() {
    let cluster = KubeletFixture::new();
    cluster.start();
    sleep(Duration::from_secs(1)).await;
    cluster.edit_node(|node| node["spec"]["unschedulable"] = json!(true)).await;
    cluster.edit_node(|node| node["spec"]["unschedulable"] = json!(false)).await;
    cluster.edit_node(|node| node["status"]["nodeInfo"]["bootID"] = json!("earlier")).await;
    for reason in
        ["NodeReady", "NodeHasSufficientMemory", "NodeNotSchedulable", "NodeSchedulable", "Rebooted"]
    {
        assert_eq!(cluster.api.event_count(reason), 1, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_events_refer_to_uid_of_registered_node() {
    let cluster = KubeletFixture::new();
    cluster.start();
    sleep(Duration::from_secs(1)).await;
    let ready = cluster.api.all("events").into_iter().find(|event| event["reason"] == "NodeReady").unwrap();
    assert_eq!(ready["involvedObject"]["uid"], cluster.node()["metadata"]["uid"].as_str().unwrap());
}

#[tokio::test(start_paused = true)]
async fn kubelet_version_follows_api_server_unless_configured() {
    for (is_1_35, version, expected) in
        [(true, None, "v1.35.0"), (false, None, "v1.37.0"), (false, Some("v1.36.2"), "v1.36.2")]
    {
        let mut cluster = KubeletFixture::new();
        cluster.api.starts_at_1_35 = is_1_35;
        let mut config = Config { files: PodFilesMode::Skip, ..Config::default() };
        if let Some(version) = version {
            config.version = Some(version.to_owned());
        }
        cluster.start_with(config, Vec::new());
        sleep(Duration::from_secs(1)).await;

        assert_eq!(cluster.node()["status"]["nodeInfo"]["kubeletVersion"], expected);
    }
}
