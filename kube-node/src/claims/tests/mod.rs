//! A driver that does what a test wants, on sockets as a real one.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use futures::future::ready;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use super::messages::{Device, Devices, Outcome, Prepared, Request, Unprepared};
use crate::{
    plugins::{Empty, Info, Status},
    rpc,
};

/// The driver's name.
pub(crate) const NAME: &str = "gpu.example.com";

#[derive(Default)]
struct State {
    asked: Vec<String>,
    error: String,
}

/// A driver that has one device, `gpu-0`. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct FakeDriver(Arc<Mutex<State>>);

impl FakeDriver {
    /// Listens below a kubelet's folder for as long as the handle lives.
    pub(crate) fn start(&self, root: &Path) -> AbortOnDropHandle<()> {
        let listen = |folder: &str, socket: &str| {
            let folder = root.join(folder);
            std::fs::create_dir_all(&folder).expect("a folder");
            (folder.join(socket), rpc::listen(&folder.join(socket)).expect("a socket"))
        };
        let (endpoint, work) = listen("plugins/gpu", "dra.sock");
        let (_, registration) = listen("plugins_registry", "gpu.sock");
        let me = self.clone();
        let answer = move |request| me.clone().answer(endpoint.clone(), request);
        let serving = async move {
            tokio::join!(rpc::serve(work, answer.clone()), rpc::serve(registration, answer));
        };
        AbortOnDropHandle::new(tokio::spawn(serving))
    }

    /// What it was asked so far: `prepare CLAIM`, `unprepare CLAIM`.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.0.lock().asked.clone()
    }

    /// From now on everything fails with this; with nothing if that is empty.
    pub(crate) fn fail(&self, error: &str) {
        self.0.lock().error = error.to_owned();
    }

    async fn answer(self, endpoint: PathBuf, request: http::Request<Incoming>) -> http::Response<Body> {
        let path = request.uri().path().to_owned();
        match path.rsplit('/').next() {
            Some("GetInfo") => {
                let info = Info {
                    kind: "DRAPlugin".to_owned(),
                    name: NAME.to_owned(),
                    endpoint: endpoint.display().to_string(),
                    versions: vec!["v1.DRAPlugin".to_owned()],
                };
                rpc::unary(request, |_: Empty| ready(Ok(info.clone()))).await
            }
            Some("NotifyRegistrationStatus") => rpc::unary(request, |_: Status| ready(Ok(Empty {}))).await,
            Some("NodePrepareResources") => {
                rpc::unary(request, |request: Request| ready(Ok(self.prepare(request)))).await
            }
            _ => rpc::unary(request, |request: Request| ready(Ok(self.unprepare(request)))).await,
        }
    }

    fn prepare(&self, request: Request) -> Prepared {
        let mut state = self.0.lock();
        let claims = request.claims.into_iter().map(|claim| {
            state.asked.push(format!("prepare {}", claim.name));
            let device = Device {
                pool_name: "n1".to_owned(),
                device_name: "gpu-0".to_owned(),
                cdi_device_ids: vec![format!("example.com/gpu={}", claim.name)],
                ..Device::default()
            };
            (claim.uid, Devices { devices: vec![device], error: state.error.clone() })
        });
        Prepared { claims: claims.collect() }
    }

    fn unprepare(&self, request: Request) -> Unprepared {
        let mut state = self.0.lock();
        let claims = request.claims.into_iter().map(|claim| {
            state.asked.push(format!("unprepare {}", claim.name));
            (claim.uid, Outcome { error: state.error.clone() })
        });
        Unprepared { claims: claims.collect() }
    }
}
