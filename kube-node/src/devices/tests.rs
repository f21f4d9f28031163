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
    Devices,
    messages::{
        Allocated, Allocation, CdiDevice, Device, DeviceList, DeviceNode, Empty, HEALTHY, Ids, Options,
        Register, VERSION,
    },
};
use crate::{
    plugins::{Announced, Handler},
    seam::ContainerConfig,
};

const RESOURCE: &str = "example.com/gpu";

/// A plugin whose devices a test changes: the ids of the healthy ones and of the others.
#[derive(Clone)]
struct Plugin {
    lists: watch::Sender<DeviceList>,
    cdi: bool,
}

fn list(healthy: &[&str], broken: &[&str]) -> DeviceList {
    let device =
        |id: &&str, health: &str| Device { id: (*id).to_owned(), health: health.to_owned(), topology: None };
    let all =
        healthy.iter().map(|id| device(id, HEALTHY)).chain(broken.iter().map(|id| device(id, "Unhealthy")));
    DeviceList { devices: all.collect() }
}

impl Plugin {
    fn new(healthy: &[&str]) -> Self {
        Self { lists: watch::Sender::new(list(healthy, &[])), cdi: false }
    }

    async fn answer(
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
            return Ok(stream_of(lists.boxed(), request).await);
        }
        if request.uri().path().ends_with("/GetDevicePluginOptions") {
            let options = |_: Empty| futures::future::ready(Ok(Options::default()));
            return Ok(crate::rpc::unary(request, options).await);
        }
        let cdi_devices =
            if self.cdi { vec![CdiDevice { name: "example.com/gpu=0".into() }] } else { Vec::new() };
        let allocate = tower::service_fn(move |request: Request<Ids>| {
            let ids = request.into_inner().containers.remove(0).ids;
            let node = |id: &String| DeviceNode {
                container_path: format!("/dev/{id}"),
                host_path: "/dev/null".into(),
                permissions: "rw".into(),
            };
            let allocation = Allocation {
                envs: [("GPUS".to_owned(), ids.join(","))].into(),
                devices: ids.iter().map(node).collect(),
                cdi_devices: cdi_devices.clone(),
                ..Allocation::default()
            };
            futures::future::ready(Ok::<_, Status>(Response::new(Allocated { containers: vec![allocation] })))
        });
        Ok(tonic::server::Grpc::new(ProstCodec::<Allocated, Ids>::default()).unary(allocate, request).await)
    }

    /// Serves on a socket and registers.
    async fn run(&self, devices: &Arc<Devices>, folder: &std::path::Path) -> AbortOnDropHandle<()> {
        let socket = folder.join("device-plugins/gpu.sock");
        let _none = std::fs::remove_file(&socket);
        std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
        let (listener, me) = (UnixListener::bind(&socket).unwrap(), self.clone());
        let serving = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let me = me.clone();
                let service = service_fn(move |request| me.clone().answer(request));
                let connection =
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
                connections.spawn(async move { drop(connection.await) });
            }
        });
        devices.register(registration("gpu.sock")).await.unwrap();
        AbortOnDropHandle::new(serving)
    }
}

async fn stream_of(
    lists: stream::BoxStream<'static, Result<DeviceList, Status>>,
    request: http::Request<Incoming>,
) -> http::Response<tonic::body::Body> {
    let lists = Arc::new(parking_lot::Mutex::new(Some(lists)));
    let watch = tower::service_fn(move |_: Request<Empty>| {
        let lists = lists.lock().take().unwrap();
        futures::future::ready(Ok::<_, Status>(Response::new(lists)))
    });
    tonic::server::Grpc::new(ProstCodec::<DeviceList, Empty>::default())
        .server_streaming(watch, request)
        .await
}

fn registration(endpoint: &str) -> Register {
    let options = Some(Options::default());
    Register { version: VERSION.into(), endpoint: endpoint.into(), resource: RESOURCE.into(), options }
}

async fn until(devices: &Devices, expected: [usize; 2]) {
    let wait = async {
        while devices.amounts().get(RESOURCE) != Some(&expected) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.expect("the devices are known");
}

fn pod(name: &str, wanted: u32) -> Pod {
    let container = json!({"name": "c", "resources": {"limits": {RESOURCE: wanted.to_string()}}});
    from_value(json!({"metadata": {"name": name, "uid": name}, "spec": {"containers": [container]}})).unwrap()
}

/// Like one that `pod` makes, with an init container that asks for another resource.
fn with_init(name: &str, resource: &str) -> Pod {
    let mut pod = pod(name, 1);
    let init = json!({"name": "i", "resources": {"limits": {resource: "1"}}});
    pod.spec.as_mut().unwrap().init_containers = Some(vec![from_value(init).unwrap()]);
    pod
}

async fn nodes(devices: &Devices, pod: &str) -> Vec<String> {
    let mut config = ContainerConfig::default();
    devices.granted(pod, "c").await.unwrap().iter().for_each(|grant| grant.apply(&mut config));
    config.devices.iter().map(|device| device.container_path.display().to_string()).collect()
}

#[tokio::test]
async fn a_pod_gets_devices_that_nobody_has_and_keeps_them() {
    let folder = tempfile::tempdir().unwrap();
    let devices = Arc::new(Devices::open(folder.path()));
    devices.admit(&pod("early", 1)).await.expect("nobody has said that these are devices");
    let plugin = Plugin::new(&["a", "b", "c"]);
    let serving = plugin.run(&devices, folder.path()).await;
    until(&devices, [3, 3]).await;
    devices.admit(&pod("one", 2)).await.unwrap();
    assert_eq!(nodes(&devices, "one").await, ["/dev/a", "/dev/b"]);
    let error = devices.admit(&pod("two", 2)).await.unwrap_err().to_string();
    let expected = "Allocate failed due to requested number of devices unavailable for example.com/gpu. Requested: 2, Available: 1, which is unexpected";
    assert_eq!(error, expected);
    plugin.lists.send_replace(list(&["a", "b"], &["c"]));
    until(&devices, [3, 2]).await;
    assert!(devices.admit(&pod("two", 1)).await.is_err(), "a broken one is none");
    plugin.lists.send_replace(list(&["a"], &["b", "c"]));
    until(&devices, [3, 1]).await;
    let health =
        json!([{"resourceID": "a", "health": "Healthy"}, {"resourceID": "b", "health": "Unhealthy"}]);
    assert_eq!(json!(devices.health("one")), json!([["c", [{"name": RESOURCE, "resources": health}]]]));
    plugin.lists.send_replace(list(&["a", "b"], &["c"]));
    drop(serving);
    until(&devices, [3, 0]).await;
    let next = Arc::new(Devices::open(folder.path()));
    assert_eq!(
        next.amounts()[RESOURCE],
        [0, 0],
        "another agent knows the resource before its plugin registers"
    );
    assert_eq!(nodes(&next, "one").await, ["/dev/a", "/dev/b"]);
    let _serving = plugin.run(&next, folder.path()).await;
    until(&next, [3, 2]).await;
    assert!(next.admit(&pod("two", 1)).await.is_err(), "they are still another's");
    let lives = |uid: &str| uid != "one";
    assert!(!next.are_held(&pod("two", 1), |_| true), "by a pod that runs, nobody waits for it");
    assert!(next.are_held(&pod("two", 1), lives) && !next.are_held(&pod("none", 0), lives));
    next.take_back("one");
    assert!(!next.are_held(&pod("two", 1), lives));
    next.admit(&pod("two", 1)).await.unwrap();
}

#[tokio::test]
async fn what_cannot_be_given_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let devices = Arc::new(Devices::open(folder.path()));
    let refused = |change: fn(&mut Register)| {
        let mut request = registration("gpu.sock");
        change(&mut request);
        let devices = Arc::clone(&devices);
        async move { devices.register(request).await.unwrap_err().to_string() }
    };
    assert!(refused(|r| r.version = "v1".into()).await.contains("\"v1\" is not supported"));
    assert!(refused(|r| r.resource = "cpu".into()).await.contains("\"cpu\" is invalid"));
    assert!(refused(|r| r.endpoint = "../other.sock".into()).await.contains("not the name of a socket"));
    assert!(refused(|_| ()).await.contains("unavailable"), "nobody listens there");
}

#[tokio::test]
async fn devices_of_the_container_device_interface_go_on_to_the_runtime() {
    let folder = tempfile::tempdir().unwrap();
    let devices = Arc::new(Devices::open(folder.path()));
    let plugin = Plugin { cdi: true, ..Plugin::new(&["a"]) };
    let _serving = plugin.run(&devices, folder.path()).await;
    until(&devices, [1, 1]).await;
    devices.admit(&pod("one", 1)).await.unwrap();
    let next = Devices::open(folder.path());
    let mut config = ContainerConfig::default();
    next.granted("one", "c").await.unwrap().iter().for_each(|grant| grant.apply(&mut config));
    assert_eq!(config.cdi_devices, ["example.com/gpu=0"]);
}

#[tokio::test]
async fn a_plugin_may_announce_itself_as_others_do_and_what_it_has_is_seen() {
    let folder = tempfile::tempdir().unwrap();
    let devices = Arc::new(Devices::open(folder.path()));
    let plugin = Plugin::new(&["a", "b"]);
    let _serving = plugin.run(&devices, folder.path()).await;
    let devices = Arc::new(Devices::open(folder.path()));
    let mut announced = Announced {
        name: RESOURCE.into(),
        endpoint: folder.path().join("device-plugins/gpu.sock"),
        versions: vec!["v1".into()],
    };
    let error = Handler::register(&devices, &announced).await.unwrap_err().to_string();
    assert!(error.contains("v1beta1, is not among"), "{error}");
    announced.versions.push(VERSION.into());
    Handler::register(&devices, &announced).await.unwrap();
    until(&devices, [2, 2]).await;
    devices.admit(&pod("one", 1)).await.unwrap();
    let ids = |views: Vec<super::View>| views.into_iter().map(|view| view.id).collect::<Vec<_>>();
    assert_eq!(
        (ids(devices.usable()), ids(devices.held("one", "c"))),
        (vec!["a".into(), "b".into()], vec!["a".into()])
    );
}

#[tokio::test]
async fn devices_of_two_plugins_may_have_one_name() {
    let folder = tempfile::tempdir().unwrap();
    let devices = Arc::new(Devices::open(folder.path()));
    let plugin = Plugin::new(&["0"]);
    let _serving = plugin.run(&devices, folder.path()).await;
    let other = Register { resource: "example.com/net".into(), ..registration("gpu.sock") };
    devices.register(other).await.unwrap();
    until(&devices, [1, 1]).await;
    let deadline = Deadline::start();
    while devices.amounts()["example.com/net"] != [1, 1] {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    devices.admit(&pod("one", 1)).await.unwrap();
    devices.admit(&pod("one", 1)).await.expect("asked again by another agent, it gets its own");
    let error = devices.admit(&with_init("two", "example.com/net")).await.unwrap_err().to_string();
    assert!(error.contains("unavailable for example.com/gpu"), "{error}");
}

#[tokio::test]
async fn what_a_container_says_itself_counts_more() {
    let folder = tempfile::tempdir().unwrap();
    let devices = Arc::new(Devices::open(folder.path()));
    let _serving = Plugin::new(&["a"]).run(&devices, folder.path()).await;
    until(&devices, [1, 1]).await;
    devices.admit(&pod("one", 1)).await.unwrap();
    let own = vec![("GPUS".to_owned(), "none".to_owned())];
    let mut config = ContainerConfig { envs: own.clone(), ..ContainerConfig::default() };
    devices.granted("one", "c").await.unwrap().iter().for_each(|grant| grant.apply(&mut config));
    assert_eq!(config.envs, own);
}
