//! Client side of CRI exec and attach streaming sessions.

use cri_client::streaming::{self, Exit};
use cri_client::v1;
use futures::{FutureExt, StreamExt, stream::BoxStream};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::CriRuntime;
use super::error::rpc_error;
use crate::seam::{
    ContainerFilter, ContainerId, ContainerState, ExecRequest, ExecSession, Runtime, RuntimeEvent,
    RuntimeEventKind, TerminalSize,
};
use crate::{Error, Result};

/// The number of terminal resize events that may wait to be forwarded.
const RESIZE_CHANNEL_CAPACITY: usize = 8;

pub(super) fn exec(id: &ContainerId, request: &ExecRequest) -> v1::ExecRequest {
    v1::ExecRequest {
        container_id: id.0.clone(),
        cmd: request.command.clone(),
        tty: request.tty,
        stdin: request.stdin,
        stdout: request.stdout,
        stderr: has_stderr(request),
    }
}

pub(super) fn attach(id: &ContainerId, request: &ExecRequest) -> v1::AttachRequest {
    v1::AttachRequest {
        container_id: id.0.clone(),
        tty: request.tty,
        stdin: request.stdin,
        stdout: request.stdout,
        stderr: has_stderr(request),
    }
}

/// Returns whether a session has a separate stderr. Runtimes reject it together with a TTY, which has a single
/// output stream.
fn has_stderr(request: &ExecRequest) -> bool {
    request.stderr && !request.tty
}

/// Shuts down a session's TCP connection on drop, even if other handles to it exist. The runtime treats that
/// as a client disconnect.
struct DisconnectOnDrop(std::net::TcpStream);

impl Drop for DisconnectOnDrop {
    fn drop(&mut self) {
        // The shutdown fails if the connection is already closed, which is harmless.
        let _closed = self.0.shutdown(std::net::Shutdown::Both);
    }
}

/// Opens the streaming session that the runtime prepared at `url`.
pub(super) async fn open(url: &str, request: &ExecRequest) -> Result<ExecSession> {
    let (connection, disconnect) = dial(url).await?;
    let session = streaming::open_over(connection, url).await.map_err(rpc_error)?;
    let streaming::Session { stdin, stdout, stderr, resize, exit } = session;
    let exit = async move {
        let ended = exit.await;
        drop(disconnect);
        match ended {
            Ok(Exit::Code(code)) => Ok(code),
            Ok(Exit::Failed(message)) => Err(Error::Failed(message)),
            Err(_) => Err(Error::Unavailable {
                what: "container runtime",
                reason: "the streaming session was interrupted".to_owned(),
            }),
        }
    };

    Ok(ExecSession {
        stdin: if request.stdin { Some(Box::new(stdin)) } else { None },
        stdout: if request.stdout { Some(Box::new(stdout)) } else { None },
        stderr: if has_stderr(request) { Some(Box::new(stderr)) } else { None },
        resize: if request.tty { Some(forward_resizes(resize)) } else { None },
        exit: exit.boxed(),
    })
}

async fn dial(url: &str) -> Result<(TcpStream, DisconnectOnDrop)> {
    let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
    let Some(authority) = uri.as_ref().and_then(http::Uri::authority) else {
        return Err(Error::Failed(format!("the runtime streams over {url}, not http")));
    };

    let address = authority.as_str();
    let io_error = || Error::io(format!("connect to the runtime's streaming server at {address}"));
    let stream = kube_shared_transport::connect(address).await.map_err(io_error())?;
    let stream = stream.into_std().map_err(io_error())?;
    let disconnect = DisconnectOnDrop(stream.try_clone().map_err(io_error())?);
    Ok((TcpStream::from_std(stream).map_err(io_error())?, disconnect))
}

/// Forwards terminal resize events until either channel closes.
fn forward_resizes(to: mpsc::Sender<streaming::TerminalSize>) -> mpsc::Sender<TerminalSize> {
    let (sender, mut sizes) = mpsc::channel::<TerminalSize>(RESIZE_CHANNEL_CAPACITY);
    tokio::spawn(async move {
        while let Some(TerminalSize { width, height }) = sizes.recv().await {
            if to.send(streaming::TerminalSize { width, height }).await.is_err() {
                return;
            }
        }
    });
    sender
}

/// Makes an attach session resolve to the container's exit code. The streaming protocol only signals that the
/// streams have closed, which happens slightly before the exit is recorded.
pub(super) fn with_container_exit_code(
    session: ExecSession,
    runtime: CriRuntime,
    id: ContainerId,
) -> ExecSession {
    let streams = session.exit;
    // Subscribe before the first status check, so that no exit is missed in between.
    let mut events = runtime.events();

    let exit = async move {
        let session_code = streams.await?;
        loop {
            let containers = runtime.containers(&ContainerFilter::by_id(id.clone())).await?;
            let Some(status) = containers.first() else { return Ok(session_code) };
            if status.state != ContainerState::Running {
                return Ok(status.exit_code);
            }
            wait_for_possible_exit(&mut events, &id).await;
        }
    };
    ExecSession { exit: exit.boxed(), ..session }
}

/// Waits until the container has exited or been removed, or until such an event may have been lost.
async fn wait_for_possible_exit(events: &mut BoxStream<'static, RuntimeEvent>, id: &ContainerId) {
    while let Some(event) = events.next().await {
        match event.kind {
            RuntimeEventKind::ContainerExited(ended) | RuntimeEventKind::ContainerRemoved(ended)
                if ended == *id =>
            {
                return;
            }
            RuntimeEventKind::Lagged => return,
            _ => {}
        }
    }
}
