//! The transport trait for messages between Raft members, and an in-process implementation.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::MemberInfo;
use super::driver::RaftInput;

/// Carries frames to peers. It may lose, duplicate, delay and reorder them, but must not modify them: a modified frame
/// fails its checksum and is dropped. It should authenticate peers, since frames are not authenticated.
///
/// Requires the `raft` feature.
///
/// The receiving side passes each frame to its member's [`Inbox`]. This transport connects members in one process,
/// as [`LocalNetwork`] does:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// # use std::{collections::HashMap, sync::Mutex};
/// use kube_store::StoreExt;
/// use kube_store::bytes::Bytes;
/// use kube_store::engine::LogEngine;
/// use kube_store::raft::{Inbox, RaftConfig, RaftStore, Transport};
///
/// #[derive(Debug, Default)]
/// struct Inboxes(Mutex<HashMap<u64, Inbox>>);
///
/// impl Transport for Inboxes {
///     fn send(&self, to: u64, frame: Bytes) {
///         if let Some(inbox) = self.0.lock().unwrap().get(&to) {
///             inbox.deliver(frame);
///         }
///     }
/// }
///
/// # let dir = tempfile::tempdir()?;
/// let transport = Arc::new(Inboxes::default());
/// let mut members = Vec::new();
/// for id in 1..=3 {
///     let engine = LogEngine::open(&dir.path().join(id.to_string()))?;
///     let member = RaftStore::open(engine, RaftConfig::member(id, 3), transport.clone()).await?;
///     transport.0.lock().unwrap().insert(id, member.inbox());
///     members.push(member);
/// }
///
/// members[0].put("color", "green").await?;
/// assert_eq!(members[2].get("color").await?.unwrap().value, "green");
/// # Ok(())
/// # }
/// ```
pub trait Transport: Send + Sync + Debug + 'static {
    /// Sends a frame to a member, or drops it: this never waits, and queues are bounded.
    fn send(&self, to: u64, frame: Bytes);

    /// Sends a snapshot chunk to a member or drops it, without waiting. Chunks are numerous and should not delay other
    /// frames.
    fn send_part(&self, to: u64, frame: Bytes) {
        self.send(to, frame);
    }

    /// Receives the member list, at startup and on every change; empty if this member does not know it yet.
    fn members(&self, members: &[MemberInfo]) {
        let _ = members;
    }
}

/// A member's queue of incoming frames. The transport's listener delivers received frames to it.
#[derive(Debug, Clone)]
pub struct Inbox(pub(super) mpsc::Sender<RaftInput>);

impl Inbox {
    /// Delivers a frame, or drops it if the member is overloaded or has stopped.
    pub fn deliver(&self, frame: Bytes) {
        let _ = self.0.try_send(RaftInput::Frame(frame));
    }

    /// Like [`Inbox::removed_by`], for a transport that cannot name the peer.
    pub fn removed(&self) {
        let _ = self.0.try_send(RaftInput::Removed(None));
    }

    /// Delivers a peer's report that this member was removed from the group. The member stops if the
    /// reporting peers leave no quorum, or if it finds no leader for four election timeouts. A group that has
    /// a quorum removes that peer instead, since it has been [forced](super::force_new_cluster) into a
    /// cluster of its own.
    pub fn removed_by(&self, peer: u64) {
        let _ = self.0.try_send(RaftInput::Removed(Some(peer)));
    }
}

/// An in-process network of Raft members. Clones share the same network.
#[derive(Debug, Clone, Default)]
pub struct LocalNetwork(Arc<Mutex<LocalNetworkState>>);

#[derive(Debug, Default)]
struct LocalNetworkState {
    inboxes: HashMap<u64, Inbox>,
    /// The members that are partitioned from all others.
    partitioned: Vec<u64>,
}

impl LocalNetwork {
    /// Returns the transport for member `from`.
    pub fn transport(&self, from: u64) -> Arc<dyn Transport> {
        Arc::new(LocalTransport { network: self.clone(), from })
    }

    /// Connects a member's inbox to the network, replacing any earlier one with the same ID.
    pub fn attach(&self, id: u64, inbox: Inbox) {
        self.0.lock().inboxes.insert(id, inbox);
    }

    /// Partitions these members from all others, replacing any earlier partition.
    #[doc(alias = "partition")]
    pub fn cut_off(&self, members: &[u64]) {
        self.0.lock().partitioned = members.to_vec();
    }
}

#[derive(Debug)]
struct LocalTransport {
    network: LocalNetwork,
    from: u64,
}

impl Transport for LocalTransport {
    fn send(&self, to: u64, frame: Bytes) {
        let state = self.network.0.lock();
        if !state.partitioned.contains(&to)
            && !state.partitioned.contains(&self.from)
            && let Some(inbox) = state.inboxes.get(&to)
        {
            inbox.deliver(frame);
        }
    }
}
