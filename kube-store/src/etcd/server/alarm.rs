//! etcd alarms (`NOSPACE`, `CORRUPT`), which block requests until they are disarmed.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;
use tonic::Status;

use super::{convert, records};
use crate::Store;
use crate::etcd::r#gen::etcdserverpb::{AlarmMember, AlarmType};

/// The key prefix of the metadata records that store alarms, named after etcd's `alarm` bucket.
const ALARM_PREFIX: &[u8] = b"alarm/";

/// The active alarms by member and type. They are persisted as metadata records and reloaded when those change.
#[derive(Debug)]
pub(super) struct AlarmStore {
    store: Arc<dyn Store>,
    member: u64,
    /// Whether `NOSPACE` rejects puts.
    blocks_puts: bool,
    active: RwLock<Option<CachedAlarms>>,
}

/// The active alarms, cached at one version of the store's metadata records.
#[derive(Debug, Default)]
struct CachedAlarms {
    version: u64,
    all: BTreeSet<Alarm>,
}

impl CachedAlarms {
    fn is_active(&self, kind: AlarmType) -> bool {
        self.all.iter().any(|alarm| alarm.kind == kind as i32)
    }
}

/// An [`AlarmMember`] that can be ordered.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Alarm {
    member_id: u64,
    /// An [`AlarmType`] as it is stored, which may be one that this release does not know.
    kind: i32,
}

impl From<AlarmMember> for Alarm {
    fn from(member: AlarmMember) -> Self {
        Self { member_id: member.member_id, kind: member.alarm }
    }
}

#[derive(Clone, Copy)]
enum AlarmChange {
    Activate,
    Deactivate,
}

/// Whether a request adds data to the store, which a `NOSPACE` alarm may forbid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SpaceUsage {
    Grows,
    DoesNotGrow,
}

impl AlarmStore {
    pub(super) fn new(store: Arc<dyn Store>, member: u64, blocks_puts: bool) -> Self {
        Self { store, member, blocks_puts, active: RwLock::default() }
    }

    /// Lists the active alarms of type `kind`, or all of them for `AlarmType::None`.
    pub(super) async fn list(&self, kind: AlarmType) -> Result<Vec<AlarmMember>, Status> {
        self.load().await?;
        let active = self.active.read();
        let Some(alarms) = active.as_ref() else { return Ok(Vec::new()) };

        let all =
            alarms.all.iter().map(|alarm| AlarmMember { member_id: alarm.member_id, alarm: alarm.kind });
        Ok(all.filter(|member| kind == AlarmType::None || member.alarm() == kind).collect())
    }

    /// Activates an alarm. Idempotent.
    pub(super) async fn activate(&self, member: AlarmMember) -> Result<(), Status> {
        self.load().await?;
        self.persist(&member, AlarmChange::Activate).await;
        self.active.write().get_or_insert_default().all.insert(Alarm::from(member));
        Ok(())
    }

    /// Deactivates an alarm and returns whether it was active.
    pub(super) async fn deactivate(&self, member: AlarmMember) -> Result<bool, Status> {
        let was_active = self.list(AlarmType::None).await?.contains(&member);
        if was_active {
            self.persist(&member, AlarmChange::Deactivate).await;
            self.active.write().get_or_insert_default().all.remove(&Alarm::from(member));
        }
        Ok(was_active)
    }

    /// Rejects a request that an active alarm blocks.
    pub(super) async fn check(&self, usage: SpaceUsage) -> Result<(), Status> {
        self.load().await?;
        let active = self.active.read();
        let Some(alarms) = active.as_ref() else { return Ok(()) };

        if alarms.is_active(AlarmType::Corrupt) {
            return Err(Status::data_loss("etcdserver: corrupt cluster"));
        }
        if usage == SpaceUsage::Grows && self.blocks_puts && alarms.is_active(AlarmType::Nospace) {
            return Err(no_space());
        }
        Ok(())
    }

    /// Activates this member's `NOSPACE` alarm.
    pub(super) async fn activate_no_space(&self) -> Result<(), Status> {
        let alarm = AlarmMember { member_id: self.member, alarm: AlarmType::Nospace.into() };
        if self.list(AlarmType::Nospace).await?.contains(&alarm) {
            Ok(())
        } else {
            self.activate(alarm).await
        }
    }

    /// Writes or deletes an alarm's record. The record's name holds the whole alarm, so its value is empty.
    async fn persist(&self, member: &AlarmMember, change: AlarmChange) {
        let name: Bytes = [ALARM_PREFIX, &member.encode_to_vec()].concat().into();
        let value = match change {
            AlarmChange::Activate => Some(Bytes::new()),
            AlarmChange::Deactivate => None,
        };
        let written = match records::writable(&*self.store) {
            Ok(metadata) => metadata.write_records(vec![(name, value)]).await,
            Err(error) => Err(error),
        };

        // A full store must still raise `NOSPACE`, so an alarm that cannot be persisted stays active in
        // memory until the server exits.
        if let Err(error) = written {
            tracing::warn!(%error, "failed to persist alarm, so the change is kept in memory only");
        }
    }

    /// Reloads the alarms if the store's metadata records have changed.
    async fn load(&self) -> Result<(), Status> {
        let version = records::version(&*self.store);
        if self.active.read().as_ref().is_some_and(|alarms| alarms.version == version) {
            return Ok(());
        }

        let records = records::read(&*self.store).await.map_err(convert::status)?;
        let members =
            records.keys().filter_map(|name| AlarmMember::decode(name.strip_prefix(ALARM_PREFIX)?).ok());
        let all = members.map(Alarm::from).collect();
        *self.active.write() = Some(CachedAlarms { version, all });
        Ok(())
    }
}

fn no_space() -> Status {
    Status::resource_exhausted("etcdserver: mvcc: database space exceeded")
}
