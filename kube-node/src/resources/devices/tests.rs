use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{from_value, json};
use test_support::Deadline;
use tokio::{net::UnixListener, sync::watch};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::{
    DeviceCount, DeviceManager,
    messages::{
        AllocateResponse, CdiDevice, ContainerAllocateResponse, ContainerDeviceIds, Device, DeviceIds,
        DevicePluginOptions, DeviceSpec, Empty, HEALTHY, ListAndWatchResponse, RegisterRequest, VERSION,
    },
};
use crate::{
    host::plugins::{DiscoveredPlugin, PluginHandler},
    seam::ContainerConfig,
};

const RESOURCE: &str = "example.com/gpu";

/// A fake device plugin whose healthy and unhealthy devices are set by the test.
#[derive(Clone)]
struct FakeDevicePlugin {
    lists: watch::Sender<ListAndWatchResponse>,
    cdi: bool,
    /// The answer to `GetPreferredAllocation`, which is offered only if this is not empty.
    preferred: &'static [&'static str],
}

fn device_list(healthy: &[&str], unhealthy: &[&str]) -> ListAndWatchResponse {
    let device =
        |id: &&str, health: &str| Device { id: (*id).to_owned(), health: health.to_owned(), topology: None };
    let all = healthy
        .iter()
        .map(|id| device(id, HEALTHY))
        .chain(unhealthy.iter().map(|id| device(id, "Unhealthy")));
    ListAndWatchResponse { devices: all.collect() }
}

impl FakeDevicePlugin {
    fn new(healthy: &[&str]) -> Self {
        Self { lists: watch::Sender::new(device_list(healthy, &[])), cdi: false, preferred: &[] }
    }

    async fn handle(
        self,
        request: http::Request<Incoming>,
    ) -> Result<http::Response<tonic::body::Body>, Infallible> {
        if request.uri().path().ends_with("/ListAndWatch") {
            let mut changes = self.lists.subscribe();
            changes.mark_changed();
            let lists = stream::unfold(changes, |mut changes| async move {
                changes.changed().await.ok()?;
                let list = changes.borrow_and_update().clone();
                Some((Ok::<_, Status>(list), changes))
            });
            return Ok(serve_list_and_watch(lists.boxed(), request).await);
        }
        if request.uri().path().ends_with("/GetDevicePluginOptions") {
            let get_preferred_allocation_available = !self.preferred.is_empty();
            let options =
                DevicePluginOptions { get_preferred_allocation_available, pre_start_required: false };
            return Ok(
                crate::host::rpc::unary(request, move |_: Empty| futures::future::ready(Ok(options))).await
            );
        }
        if request.uri().path().ends_with("/GetPreferredAllocation") {
            let ids = self.preferred.iter().map(|id| (*id).to_owned()).collect();
            let answer = ContainerDeviceIds { containers: vec![DeviceIds { ids }] };
            return Ok(crate::host::rpc::unary(request, move |_: Empty| {
                futures::future::ready(Ok(answer.clone()))
            })
            .await);
        }
        let cdi_devices =
            if self.cdi { vec![CdiDevice { name: "example.com/gpu=0".into() }] } else { Vec::new() };
        let allocate = tower::service_fn(move |request: Request<ContainerDeviceIds>| {
            let ids = request.into_inner().containers.remove(0).ids;
            let node = |id: &String| DeviceSpec {
                container_path: format!("/dev/{id}"),
                host_path: "/dev/null".into(),
                permissions: "rw".into(),
            };
            let allocation = ContainerAllocateResponse {
                envs: [("GPUS".to_owned(), ids.join(","))].into(),
                devices: ids.iter().map(node).collect(),
                cdi_devices: cdi_devices.clone(),
                ..ContainerAllocateResponse::default()
            };
            futures::future::ready(Ok::<_, Status>(Response::new(AllocateResponse {
                containers: vec![allocation],
            })))
        });
        Ok(tonic::server::Grpc::new(ProstCodec::<AllocateResponse, ContainerDeviceIds>::default())
            .unary(allocate, request)
            .await)
    }

    /// Serves the plugin on a socket and registers it with the device manager.
    async fn run(&self, devices: &Arc<DeviceManager>, dir: &std::path::Path) -> AbortOnDropHandle<()> {
        let socket = dir.join("device-plugins/gpu.sock");
        let _none = std::fs::remove_file(&socket);
        std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
        let listener = UnixListener::bind(&socket).unwrap();
        let this = self.clone();
        let serving = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let this = this.clone();
                let service = service_fn(move |request| this.clone().handle(request));
                let connection =
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
                connections.spawn(async move { drop(connection.await) });
            }
        });
        devices.register(registration("gpu.sock")).await.unwrap();
        AbortOnDropHandle::new(serving)
    }
}

async fn serve_list_and_watch(
    lists: stream::BoxStream<'static, Result<ListAndWatchResponse, Status>>,
    request: http::Request<Incoming>,
) -> http::Response<tonic::body::Body> {
    let lists = Arc::new(parking_lot::Mutex::new(Some(lists)));
    let watch = tower::service_fn(move |_: Request<Empty>| {
        let lists = lists.lock().take().unwrap();
        futures::future::ready(Ok::<_, Status>(Response::new(lists)))
    });
    tonic::server::Grpc::new(ProstCodec::<ListAndWatchResponse, Empty>::default())
        .server_streaming(watch, request)
        .await
}

fn registration(endpoint: &str) -> RegisterRequest {
    let options = Some(DevicePluginOptions::default());
    RegisterRequest { version: VERSION.into(), endpoint: endpoint.into(), resource: RESOURCE.into(), options }
}

async fn wait_for_counts(devices: &DeviceManager, [total, healthy]: [usize; 2]) {
    let expected = DeviceCount { total, healthy };
    let wait = async {
        while devices.device_counts().get(RESOURCE) != Some(&expected) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.expect("the devices are known");
}

fn pod(name: &str, count: u32) -> Pod {
    let container = json!({"name": "c", "resources": {"limits": {RESOURCE: count.to_string()}}});
    from_value(json!({"metadata": {"name": name, "uid": name}, "spec": {"containers": [container]}})).unwrap()
}

/// Builds a pod that requests one GPU, with an init container that requests `resource`.
fn pod_with_init_container(name: &str, resource: &str) -> Pod {
    let mut pod = pod(name, 1);
    let init = json!({"name": "i", "resources": {"limits": {resource: "1"}}});
    pod.spec.as_mut().unwrap().init_containers = Some(vec![from_value(init).unwrap()]);
    pod
}

async fn device_paths(devices: &DeviceManager, name: &str) -> Vec<String> {
    let mut config = ContainerConfig::default();
    devices.prepare_container_start(&pod(name, 1), "c").await.unwrap().apply(&mut config);
    config.devices.iter().map(|device| device.container_path.display().to_string()).collect()
}

#[tokio::test]
async fn device_allocation_is_exclusive_and_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    devices.admit(&pod("early", 1)).await.expect("nobody has said that these are devices");
    let plugin = FakeDevicePlugin::new(&["a", "b", "c"]);
    let serving = plugin.run(&devices, dir.path()).await;
    wait_for_counts(&devices, [3, 3]).await;
    devices.admit(&pod("one", 2)).await.unwrap();
    assert_eq!(device_paths(&devices, "one").await, ["/dev/a", "/dev/b"]);
    let error = devices.admit(&pod("two", 2)).await.unwrap_err().to_string();
    let expected = "Allocate failed due to requested number of devices unavailable for example.com/gpu. Requested: 2, Available: 1, which is unexpected";
    assert_eq!(error, expected);
    plugin.lists.send_replace(device_list(&["a", "b"], &["c"]));
    wait_for_counts(&devices, [3, 2]).await;
    assert!(devices.admit(&pod("two", 1)).await.is_err(), "a broken one is none");
    plugin.lists.send_replace(device_list(&["a"], &["b", "c"]));
    wait_for_counts(&devices, [3, 1]).await;
    let health =
        json!([{"resourceID": "a", "health": "Healthy"}, {"resourceID": "b", "health": "Unhealthy"}]);
    assert_eq!(json!(devices.health("one")), json!([["c", [{"name": RESOURCE, "resources": health}]]]));
    plugin.lists.send_replace(device_list(&["a", "b"], &["c"]));
    drop(serving);
    wait_for_counts(&devices, [3, 0]).await;
    let next = Arc::new(DeviceManager::open(dir.path()));
    assert_eq!(
        next.device_counts()[RESOURCE],
        DeviceCount { total: 0, healthy: 0 },
        "another agent knows the resource before its plugin registers"
    );
    assert_eq!(device_paths(&next, "one").await, ["/dev/a", "/dev/b"]);
    let _serving = plugin.run(&next, dir.path()).await;
    wait_for_counts(&next, [3, 2]).await;
    assert!(next.admit(&pod("two", 1)).await.is_err(), "they are still another's");
    let is_active = |uid: &str| uid != "one";
    assert!(
        !next.is_blocked_by_terminating_pods(&pod("two", 1), |_| true),
        "by a pod that runs, nobody waits for it"
    );
    assert!(
        next.is_blocked_by_terminating_pods(&pod("two", 1), is_active)
            && !next.is_blocked_by_terminating_pods(&pod("none", 0), is_active)
    );
    next.release("one");
    assert!(!next.is_blocked_by_terminating_pods(&pod("two", 1), is_active));
    next.admit(&pod("two", 1)).await.unwrap();
}

#[tokio::test]
async fn invalid_device_plugin_registration_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let register_error = |change: fn(&mut RegisterRequest)| {
        let mut request = registration("gpu.sock");
        change(&mut request);
        let devices = Arc::clone(&devices);
        async move { devices.register(request).await.unwrap_err().to_string() }
    };
    assert!(register_error(|r| r.version = "v1".into()).await.contains("\"v1\" is not supported"));
    assert!(register_error(|r| r.resource = "cpu".into()).await.contains("\"cpu\" is invalid"));
    assert!(
        register_error(|r| r.endpoint = "../other.sock".into()).await.contains("not the name of a socket")
    );
    assert!(register_error(|_| ()).await.contains("unavailable"), "nobody listens there");
}

#[tokio::test]
async fn cdi_devices_from_plugin_reach_container_config() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let plugin = FakeDevicePlugin { cdi: true, ..FakeDevicePlugin::new(&["a"]) };
    let _serving = plugin.run(&devices, dir.path()).await;
    wait_for_counts(&devices, [1, 1]).await;
    devices.admit(&pod("one", 1)).await.unwrap();
    let next = DeviceManager::open(dir.path());
    let mut config = ContainerConfig::default();
    next.prepare_container_start(&pod("one", 1), "c").await.unwrap().apply(&mut config);
    assert_eq!(config.cdi_devices, ["example.com/gpu=0"]);
}

#[tokio::test]
async fn device_plugin_registers_through_plugin_watcher() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let plugin = FakeDevicePlugin::new(&["a", "b"]);
    let _serving = plugin.run(&devices, dir.path()).await;

    // The first manager may still be writing its checkpoint, so this one gets another directory.
    let root = dir.path().join("other");
    std::fs::create_dir_all(root.join("device-plugins")).unwrap();
    let devices = Arc::new(DeviceManager::open(&root));
    let mut plugin_info = DiscoveredPlugin {
        name: RESOURCE.into(),
        endpoint: dir.path().join("device-plugins/gpu.sock"),
        versions: vec!["v1".into()],
    };
    let error = PluginHandler::register(&devices, &plugin_info).await.unwrap_err().to_string();
    assert!(error.contains("v1beta1, is not among"), "{error}");
    plugin_info.versions.push(VERSION.into());
    PluginHandler::register(&devices, &plugin_info).await.unwrap();
    wait_for_counts(&devices, [2, 2]).await;
    devices.admit(&pod("one", 1)).await.unwrap();
    let ids =
        |views: Vec<super::DeviceWithTopology>| views.into_iter().map(|view| view.id).collect::<Vec<_>>();
    assert_eq!(
        (ids(devices.allocatable_devices()), ids(devices.container_devices("one", "c"))),
        (vec!["a".into(), "b".into()], vec!["a".into()])
    );
}

#[tokio::test]
async fn device_ids_are_scoped_to_their_resource() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let plugin = FakeDevicePlugin::new(&["0"]);
    let _serving = plugin.run(&devices, dir.path()).await;
    let other = RegisterRequest { resource: "example.com/net".into(), ..registration("gpu.sock") };
    devices.register(other).await.unwrap();
    wait_for_counts(&devices, [1, 1]).await;
    let deadline = Deadline::start();
    while devices.device_counts()["example.com/net"] != (DeviceCount { total: 1, healthy: 1 }) {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    devices.admit(&pod("one", 1)).await.unwrap();
    devices.admit(&pod("one", 1)).await.expect("asked again by another agent, it gets its own");
    let error =
        devices.admit(&pod_with_init_container("two", "example.com/net")).await.unwrap_err().to_string();
    assert!(error.contains("unavailable for example.com/gpu"), "{error}");
}

#[tokio::test]
async fn container_env_overrides_device_plugin_env() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let _serving = FakeDevicePlugin::new(&["a"]).run(&devices, dir.path()).await;
    wait_for_counts(&devices, [1, 1]).await;
    devices.admit(&pod("one", 1)).await.unwrap();
    let own = vec![("GPUS".to_owned(), "none".to_owned())];
    let allocated = devices.prepare_container_start(&pod("one", 1), "c").await.unwrap();
    assert_eq!(allocated.environment(own.clone()), own);
}

#[tokio::test]
async fn preferred_devices_are_completed_and_allocated_late_if_needed() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    devices.admit(&pod("one", 2)).await.unwrap();
    let plugin = FakeDevicePlugin { preferred: &["unknown", "c"], ..FakeDevicePlugin::new(&["a", "b", "c"]) };
    let _serving = plugin.run(&devices, dir.path()).await;
    wait_for_counts(&devices, [3, 3]).await;
    let allocated = devices.prepare_container_start(&pod("one", 2), "c").await.unwrap();
    assert_eq!(allocated.environment(Vec::new()), [("GPUS".to_owned(), "c,a".to_owned())]);
}

#[tokio::test]
async fn devices_of_disconnected_plugin_leave_capacity_after_grace_period() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let serving = FakeDevicePlugin::new(&["a"]).run(&devices, dir.path()).await;
    wait_for_counts(&devices, [1, 1]).await;
    drop(serving);
    wait_for_counts(&devices, [1, 0]).await;
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(301)).await;
    assert_eq!(devices.device_counts()[RESOURCE], DeviceCount { total: 0, healthy: 0 });
}

#[tokio::test]
async fn devices_come_from_the_containers_numa_nodes() {
    use super::messages::{NumaNode, TopologyInfo};
    use crate::host::node_set::NodeSet;
    let dir = tempfile::tempdir().unwrap();
    let devices = Arc::new(DeviceManager::open(dir.path()));
    let plugin = FakeDevicePlugin::new(&[]);
    let mut list = device_list(&["a", "b", "c", "d"], &[]);
    for (device, id) in list.devices.iter_mut().zip([0, 0, 1, 1]) {
        device.topology = Some(TopologyInfo { nodes: vec![NumaNode { id }] });
    }
    plugin.lists.send_replace(list);
    let _serving = plugin.run(&devices, dir.path()).await;
    wait_for_counts(&devices, [4, 4]).await;
    let [first, second] = [0, 1].map(|id| NodeSet::from_iter([id]));
    let affinities = [("c".to_owned(), second)].into();
    devices.admit_aligned(&pod("one", 1), &affinities).await.unwrap();
    assert_eq!(device_paths(&devices, "one").await, ["/dev/c"]);
    let free = |name| devices.numa_inventory(&pod(name, 1)).units[RESOURCE].free.clone();
    assert_eq!((free("one"), free("two")), (vec![second], vec![first, first, second]));
    devices.admit_aligned(&pod("two", 2), &affinities).await.unwrap();
    assert_eq!(device_paths(&devices, "two").await, ["/dev/d", "/dev/a"]);
}
