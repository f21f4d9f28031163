use super::*;

const ONE_CPU: &str = "containers: [{name: c, resources: {requests: {cpu: 1}}}]";
const CLAIM_TEMPLATES: &str =
    "volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: local}}]";
const LOCAL_DISK: &str = "
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local},
  provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {storageClassName: local, nodeAffinity: {required:
  {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a]}]}]}}}}";
const ONE_GPU: &str = "
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu}, spec: {}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: a}, spec: {driver: example.com, nodeName: a,
  pool: {name: a, generation: 1, resourceSliceCount: 1}, devices: [{name: gpu}]}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: gpu},
  spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}}}";

fn node(name: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Node, metadata: {{name: {name}}}, status: {{capacity: {{cpu: 4, memory: 8Gi, pods: 9}}}}}}"
    )
}

/// A workload whose pods request one CPU, with extra fields for its spec and for theirs.
fn workload(kind: &str, name: &str, spec: &str, pod: &str) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{selector: {{matchLabels: {{app: {name}}}}},
          template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{{ONE_CPU}, {pod}}}}}, {spec}}}}}"
    )
}

fn web(replicas: usize) -> String {
    workload("Deployment", "web", &format!("replicas: {replicas}"), "")
}

/// Loads the documents into a cluster of the nodes `a` and `b`, and places their pods.
fn cluster(documents: &[&str]) -> Simulation {
    let text = [node("a"), node("b"), documents.join("\n---\n")].join("\n---\n");
    let mut simulation = Simulation::from_yaml(&text).unwrap();
    simulation.place_pending();
    simulation
}

fn pod_counts(simulation: &Simulation) -> Vec<usize> {
    simulation.snapshot().nodes().map(|node| node.pods().len()).collect()
}

#[test]
fn one_volume_serves_one_pod_and_ties_it_to_its_node() {
    let database = workload("StatefulSet", "db", &format!("replicas: 4, {CLAIM_TEMPLATES}"), "");
    let mut simulation = cluster(&[LOCAL_DISK, &database]);
    assert_eq!(pod_counts(&simulation), [1, 0]);

    let drain = simulation.drain(&["a"]).unwrap();
    assert!(drain.placements[0].message.contains("PersistentVolume's node affinity"), "{drain:?}");
    assert_eq!(simulation.pending().len(), 4);
}

#[test]
fn one_device_serves_one_pod_until_that_is_removed() {
    let claims = "resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]";
    let mut simulation = cluster(&[ONE_GPU, &workload("Deployment", "train", "replicas: 4", claims)]);
    assert_eq!(pod_counts(&simulation), [1, 0]);

    assert!(!simulation.try_drain(&["a"]).unwrap().is_complete());
    assert!(simulation.place_pending().iter().all(|placement| placement.node.is_none()));

    simulation.remove("default/train-0").unwrap();
    simulation.place_pending();
    assert!(simulation.snapshot().pod("default/train-1").is_some());
    assert_eq!(simulation.pending().len(), 2);
}

#[test]
fn failed_group_releases_its_volumes_and_devices() {
    let claims = "resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]";
    let database = workload("StatefulSet", "db", &format!("replicas: 2, {CLAIM_TEMPLATES}"), claims);
    let text = [&node("a"), LOCAL_DISK, ONE_GPU, &database].join("\n---\n");
    let mut simulation = Simulation::from_yaml(&text).unwrap();
    let pods: Vec<_> = simulation.pending().iter().map(|pod| crate::PodInfo::clone(pod)).collect();

    assert_eq!(simulation.place_group(&pods).unwrap_err().fitting, 1);
    assert_eq!(simulation.pending().len(), 2);
    assert!(!simulation.snapshot().storage().claim("default/data-db-0").unwrap().is_bound());
    assert!(simulation.place(&pods[1]).node.is_some());
}

#[test]
fn preemption_in_fork_leaves_original_unchanged() {
    let simulation = cluster(&[&web(8)]);
    let mut urgent = crate::PodInfo::clone(simulation.snapshot().pod("default/web-0").unwrap());
    urgent.key = "default/urgent".into();
    urgent.priority = 10;

    let mut fork = simulation.fork();
    let placement = fork.place(&urgent);
    assert!(placement.node.is_some());
    assert_eq!(placement.victims.len(), 1);
    assert_eq!(fork.pending()[0].key, placement.victims[0].key);
    assert!(simulation.snapshot().pod(&placement.victims[0].key).is_some());
}

#[test]
fn daemon_set_pods_follow_new_nodes_and_survive_drains() {
    let mut simulation = cluster(&[&workload("DaemonSet", "agent", "", "")]);
    simulation.add_node_like("a", "c").unwrap();
    assert!(simulation.drain(&["a"]).unwrap().placements.is_empty());
    assert_eq!(pod_counts(&simulation), [1, 1, 1]);
}

#[test]
fn copy_of_drained_node_takes_pods() {
    let mut simulation = cluster(&[&web(8)]);
    assert_eq!(simulation.drain(&["a"]).unwrap().pending().count(), 4);

    simulation.add_node_like("a", "c").unwrap();
    simulation.place_pending();
    assert!(simulation.pending().is_empty());
}

#[test]
fn local_csi_volume_keeps_its_node_but_not_a_copy() {
    let documents = "
{apiVersion: v1, kind: Node, metadata: {name: c, labels: {lvm/node: c, kubernetes.io/hostname: other}}}
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: c},
  spec: {drivers: [{name: lvm, nodeID: c, topologyKeys: [lvm/node]}]}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {claimRef: {name: data}, nodeAffinity: {required:
  {nodeSelectorTerms: [{matchExpressions: [{key: lvm/node, operator: In, values: [c]}]}]}}}}";
    let mut simulation = cluster(&[documents]);

    simulation.add_node_like("c", "d").unwrap();
    assert_eq!(simulation.node_info("d").unwrap().labels["lvm/node"], "d");
    assert_eq!(simulation.consolidate().kept["c"], "it holds the PersistentVolume disk");
}

#[test]
fn node_name_in_template_gives_warning() {
    let warnings = cluster(&[&workload("Deployment", "web", "", "nodeName: a")]).warnings();
    assert_eq!(warnings, ["replacement pods ignore the nodeName of their template: Deployment default/web"]);
}

#[test]
fn budget_blocks_drain_unless_replacements_run() {
    for (replicas, limit, blocks) in
        [(4, "maxUnavailable: 1", false), (4, "minAvailable: 100%", true), (8, "maxUnavailable: 1", true)]
    {
        let budget = format!(
            "{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: all}}, spec: {{selector: {{}}, {limit}}}}}"
        );
        let mut simulation = cluster(&[&web(replicas), &budget]);
        let before = pod_counts(&simulation);

        let drain = simulation.try_drain(&["a"]).unwrap();
        assert_eq!(drain.blocking_budgets == ["default/all"], blocks, "{replicas} {limit}");
        assert_eq!(pod_counts(&simulation), before);
        assert!(simulation.pending().is_empty());
    }
}

#[test]
fn consolidation_removes_only_nodes_that_can_go_together() {
    let mut simulation = cluster(&[&node("c"), &web(5)]);
    assert_eq!(simulation.consolidate().removed.len(), 1);
    assert_eq!(pod_counts(&simulation).iter().sum::<usize>(), 5);

    let bare =
        format!("{{apiVersion: v1, kind: Pod, metadata: {{name: bare}}, spec: {{nodeName: a, {ONE_CPU}}}}}");
    assert_eq!(cluster(&[&bare]).consolidate().kept["a"], "default/bare has no controller to replace it");
}

#[test]
fn fit_counts_further_pods_without_preemption() {
    let mut file = Objects::default();
    file.read(workload("Deployment", "web", "", "priority: 10")).unwrap();
    let workloads = Objects::default().merge_except_workloads(file).unwrap();

    let fit = cluster(&[&web(3)]).fit(&workloads[0], 100).unwrap();
    assert_eq!(fit.count, 5);
    assert_eq!(fit.unplaced.unwrap().reasons["Insufficient cpu"], 2);
}

#[test]
fn files_may_have_byte_order_mark_crlf_lists_and_several_documents() {
    let yaml = format!(
        "apiVersion: v1\r\nitems:\r\n- {}\r\n- {}\r\nkind: List\r\n---\r\n{}",
        node("a"),
        node("b"),
        node("c")
    );
    let marked = format!("\u{feff}{yaml}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let json = r#"{"apiVersion": "v1", "kind": "NodeList", "items": [{"metadata": {"generateName": "n"}}]}"#
        .repeat(3);
    for contents in [marked.into_bytes(), utf16, json.into_bytes()] {
        let mut objects = Objects::default();
        objects.read(contents).unwrap();
        assert_eq!(Simulation::load(&objects).unwrap().snapshot().node_count(), 3);
    }

    let mut objects = Objects::default();
    objects.read_yaml_in_parts(&yaml).unwrap();
    assert_eq!(objects.all.len(), 3);
}

#[test]
fn invalid_input_is_refused_and_unknown_kinds_are_named() {
    for text in ["[1]", "a: b", "{apiVersion: v1, kind: Pod, metadata: 7}", "{", &web(2_000_000)] {
        assert!(Simulation::from_yaml(text).is_err(), "{text}");
    }

    let warnings = cluster(&["{apiVersion: example.com/v1, kind: Rollout}"]).warnings();
    assert_eq!(warnings, ["objects of unknown kinds or versions are ignored: example.com/v1 Rollout"]);
}

#[test]
fn decision_message_names_chosen_node() {
    let simulation = Simulation::from_yaml(&[node("a"), web(1)].join("\n---\n")).unwrap();
    assert_eq!(simulation.explain(&simulation.pending()[0]).unwrap().message(), "fits on node a");
}

/// A pod that fills a node, with a controller of the kind `owner` and extra fields for its spec.
fn large_pod(name: &str, owner: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{app: {name}}},
          ownerReferences: [{{kind: {owner}, name: {name}, controller: true}}]}},
          spec: {{containers: [{{name: c, resources: {{requests: {{cpu: 4}}}}}}], {spec}}}}}"
    )
}

#[test]
fn drain_names_local_data_of_preemption_victims() {
    let spec = "nodeName: b, volumes: [{name: e, emptyDir: {}}, {name: h, hostPath: {path: /data}}]";
    let high = large_pod("high", "Job", "nodeName: a, priority: 1");
    let drain = cluster(&[&high, &large_pod("low", "Job", spec)]).drain(&["a"]).unwrap();

    assert_eq!(drain.host_paths, ["default/low".into()]);
    assert_eq!(drain.empty_dirs, drain.host_paths);
    assert!(!drain.is_refused(), "kubectl looks only at the pods of the drained node");
}

#[test]
fn drain_follows_long_chain_of_preemptions() {
    let link = |index: usize| {
        let next = format!("nodeSelector: {{kubernetes.io/hostname: n{}}}", index + 1);
        let spec = format!("nodeName: n{index}, priority: {}, {next}", 100 - index);
        [node(&format!("n{index}")), large_pod(&format!("p{index}"), "Job", &spec)]
    };
    let chain = Vec::from_iter((0..70).flat_map(link)).join("\n---\n");

    let drain = cluster(&[&chain]).drain(&["n0"]).unwrap();
    assert_eq!(Vec::from_iter(drain.pending().map(|placement| placement.pod.name())), ["p69"]);
}

#[test]
fn consolidation_names_static_pods() {
    let removed = cluster(&[&large_pod("proxy", "Node", "nodeName: a")]).consolidate().removed;
    assert_eq!(removed[1].1.static_pods, ["default/proxy".into()]);
}

#[test]
fn pod_without_resource_version_counts_as_replica() {
    let simulation = cluster(&[&web(2), &large_pod("web", "ReplicaSet", "nodeName: a")]);
    assert_eq!(pod_counts(&simulation), [1, 1]);
}

fn stored(manifest: &str) -> String {
    manifest.replacen("metadata: {", "metadata: {resourceVersion: '1', ", 1)
}

#[test]
fn node_from_manifest_gets_pods_of_stored_daemon_set() {
    let agent = stored(&workload("DaemonSet", "agent", "", ""));
    let simulation = cluster(&[&agent, &stored(&large_pod("old", "Job", "nodeName: a"))]);
    assert!(simulation.snapshot().pod("default/agent-b").is_some());
}

#[test]
fn placed_pod_gives_disruption_back_to_stored_budget() {
    let running = stored(&large_pod("running", "Job", "nodeName: a"));
    let pending = stored(&large_pod("pending", "Job", ""));

    for (desired, is_complete) in [(1, true), (2, false)] {
        let budget = format!(
            "{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: all}}, spec: {{selector: {{}}}},
              status: {{currentHealthy: 1, desiredHealthy: {desired}, disruptionsAllowed: 0}}}}"
        );
        let mut simulation = cluster(&[&node("c"), &running, &pending, &stored(&budget)]);
        assert_eq!(simulation.drain(&["a"]).unwrap().is_complete(), is_complete);
    }
}

#[test]
fn dump_without_pods_gives_warning() {
    let warnings = cluster(&[&stored(&node("c"))]).warnings();
    assert_eq!(warnings, ["the input has no existing pods, so nodes start empty: c"]);
}

#[test]
fn unready_pod_is_evicted_if_budget_always_allows_it() {
    let status = "status: {phase: Running, conditions: [{type: Ready, status: 'False'}]}, spec: {containers";
    let pod = stored(&large_pod("sick", "ReplicaSet", "nodeName: a")).replace("spec: {containers", status);

    for (policy, is_complete) in [("AlwaysAllow", true), ("IfHealthyBudget", false)] {
        let budget = format!(
            "{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: all}},
              spec: {{selector: {{}}, minAvailable: 1, unhealthyPodEvictionPolicy: {policy}}}}}"
        );
        assert_eq!(cluster(&[&pod, &budget]).drain(&["a"]).unwrap().is_complete(), is_complete, "{policy}");
    }
}

#[test]
fn copy_of_job_pod_gives_warning() {
    let mut simulation = cluster(&[&large_pod("train", "Job", "nodeName: a")]);
    simulation.drain(&["a"]).unwrap();
    assert_eq!(
        simulation.warnings(),
        ["pods are replaced by copies, which these controllers may not do: Job"]
    );
}

#[test]
fn random_order_breaks_ties_between_volumes() {
    let database = workload("StatefulSet", "db", CLAIM_TEMPLATES, "");
    let documents = [&node("a"), LOCAL_DISK, &LOCAL_DISK.replace("name: disk", "name: other"), &database];
    let simulation = Simulation::from_yaml(&documents.join("\n---\n")).unwrap();

    let volume = |seed| {
        let mut trial = simulation.fork().with_random_order(seed);
        trial.place_pending();
        trial.snapshot().storage().claim("default/data-db-0").unwrap().volume.clone().unwrap()
    };
    assert_eq!(std::collections::BTreeSet::from_iter((0..32).map(volume)).len(), 2);
}
