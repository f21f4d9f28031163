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
    /// The member ID and the type of each alarm.
    all: BTreeSet<(u64, i32)>,
}

impl CachedAlarms {
    fn is_active(&self, kind: AlarmType) -> bool {
        self.all.iter().any(|(_, alarm)| *alarm == kind as i32)
    }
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

        let all = alarms.all.iter().map(|&(member_id, alarm)| AlarmMember { member_id, alarm });
        Ok(all.filter(|member| kind == AlarmType::None || member.alarm() == kind).collect())
    }

    /// Activates an alarm. Idempotent.
    pub(super) async fn activate(&self, member: AlarmMember) -> Result<(), Status> {
        self.load().await?;
        self.persist(&member, Some(Bytes::new())).await;
        self.active.write().get_or_insert_default().all.insert((member.member_id, member.alarm));
        Ok(())
    }

    /// Deactivates an alarm and returns whether it was active.
    pub(super) async fn deactivate(&self, member: AlarmMember) -> Result<bool, Status> {
        let was_active = self.list(AlarmType::None).await?.contains(&member);
        if was_active {
            self.persist(&member, None).await;
            self.active.write().get_or_insert_default().all.remove(&(member.member_id, member.alarm));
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

    /// Writes an alarm's record, or deletes it if `value` is `None`. The record's name holds the whole alarm.
    async fn persist(&self, member: &AlarmMember, value: Option<Bytes>) {
        let name: Bytes = [ALARM_PREFIX, &member.encode_to_vec()].concat().into();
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
        let all = members.map(|member| (member.member_id, member.alarm)).collect();
        *self.active.write() = Some(CachedAlarms { version, all });
        Ok(())
    }
}

fn no_space() -> Status {
    Status::resource_exhausted("etcdserver: mvcc: database space exceeded")
}
