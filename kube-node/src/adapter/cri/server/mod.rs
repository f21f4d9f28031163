//! The server side of CRI v1.
//!
//! | module | what |
//! |---|---|
//! | `grpc` | the table of RPCs, and errors as status codes |
//! | `sandboxes`, `containers`, `sessions`, `stats`, `events`, `images`, `info` | the RPCs |
//! | `parse`, `report` | messages to the seam's values, and back |
//! | `admit` | what a runtime would not honour is refused |
//! | `find`, `locks` | objects by ID or prefix; one change at a time for each pod |

mod admit;
mod containers;
mod events;
mod find;
mod grpc;
mod images;
mod info;
mod locks;
mod parse;
mod report;
mod sandboxes;
mod sessions;
mod stats;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

use crate::seam::Runtime;
use crate::server::StreamingServer;
use crate::{Clock, Error, Result};

/// Serves a [`Runtime`] and its images over CRI v1, for `crictl` or any kubelet.
///
/// ```no_run
/// # async fn example(runtime: std::sync::Arc<dyn kube_node::seam::Runtime>) -> Result<(), Box<dyn std::error::Error>> {
/// use kube_node::{Clock, adapter::cri::CriServer};
/// use tokio::net::{TcpListener, UnixListener};
///
/// let (socket, streams) = (UnixListener::bind("/run/mine/cri.sock")?, TcpListener::bind("127.0.0.1:0").await?);
/// CriServer::new(runtime, Clock::system()).serve(socket, streams, Default::default()).await?;
/// # Ok(())
/// # }
/// ```
///
/// - Whoever can connect to the socket can run privileged containers: keep it in a directory that only root can enter.
/// - A request for isolation that [`Runtime::isolation`] does not report is refused with `InvalidArgument`.
/// - An RPC that changes a sandbox or container runs to its end when the client cancels it. Pulls and `ExecSync` are cancelled.
/// - An ID of 64 hexadecimal digits may be shortened to any unique prefix.
/// - The client owns the pod's cgroup, as a kubelet does, so a sandbox's `resources` are not applied. A `cgroup_parent` that is not
///   named `pod<uid>` gets a child of that name.
/// - `CheckpointContainer`, `ListMetricDescriptors` and `ListPodSandboxMetrics` are `Unimplemented`.
pub struct CriServer {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    image_dir: PathBuf,
    pod_cidr_file: Option<PathBuf>,
}

impl std::fmt::Debug for CriServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CriServer").field("image_dir", &self.image_dir).finish_non_exhaustive()
    }
}

/// What the RPCs share.
struct Service {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    image_dir: PathBuf,
    pod_cidr_file: Option<PathBuf>,
    streaming: Arc<StreamingServer>,
    locks: locks::Locks,
}

impl CriServer {
    /// A server for `runtime`.
    pub fn new(runtime: Arc<dyn Runtime>, clock: Clock) -> Self {
        Self { runtime, clock, image_dir: PathBuf::from("/"), pod_cidr_file: None }
    }

    /// Names a directory on the file system of images and writable layers, which a kubelet watches for disk pressure. Default: `/`.
    #[must_use]
    pub fn with_image_dir(self, image_dir: impl Into<PathBuf>) -> Self {
        Self { image_dir: image_dir.into(), ..self }
    }

    /// Keeps the pod CIDRs of `UpdateRuntimeConfig` in this file, and gives them to the runtime again at the next start. A stock kubelet
    /// sends them once, so a runtime that forgets them would stay without a network after its restart. Default: they are not kept.
    #[must_use]
    pub fn with_pod_cidr_file(self, file: impl Into<PathBuf>) -> Self {
        Self { pod_cidr_file: Some(file.into()), ..self }
    }

    /// Serves gRPC on `socket`, and exec, attach and port-forward on `streams`, until `shutdown`. `streams` speaks plain HTTP and belongs
    /// on loopback; each of its URLs is random, and valid once and for a minute.
    ///
    /// # Errors
    /// [`Error::Io`] if `streams` has no address.
    pub fn serve(
        self,
        socket: UnixListener,
        streams: TcpListener,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let Self { runtime, clock, image_dir, pod_cidr_file } = self;
            let address = streams.local_addr().map_err(Error::io("get the streaming server's address"))?;
            let streaming = Arc::new(StreamingServer::new(runtime.clone(), address));
            let sessions = streaming.clone().serve(streams);
            let service = Arc::new(Service {
                runtime,
                clock,
                image_dir,
                pod_cidr_file,
                streaming,
                locks: Default::default(),
            });
            if let Err(error) = service.restore_pod_cidrs().await {
                tracing::warn!(%error, "failed to restore the pod CIDRs");
            }
            let calls = crate::rpc::serve(socket, move |request| service.clone().answer(request));
            shutdown.run_until_cancelled(futures::future::join(calls, sessions)).await;
            Ok(())
        })
    }
}
