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
    all: BTreeSet<(u64, i32)>,
}

impl AlarmStore {
    pub(super) fn new(store: Arc<dyn Store>, member: u64, blocks_puts: bool) -> Self {
        Self { store, member, blocks_puts, active: RwLock::default() }
    }

    /// Lists the active alarms of type `kind`, or all of them for `AlarmType::None`.
    pub(super) async fn list(&self, kind: AlarmType) -> Result<Vec<AlarmMember>, Status> {
        self.load().await?;
        let raised = self.active.read();
        let all = raised
            .iter()
            .flat_map(|raised| &raised.all)
            .map(|(member_id, alarm)| AlarmMember { member_id: *member_id, alarm: *alarm });
        Ok(all.filter(|member| kind == AlarmType::None || member.alarm() == kind).collect())
    }

    /// Activates an alarm. Idempotent.
    pub(super) async fn activate(&self, member: AlarmMember) -> Result<(), Status> {
        self.load().await?;
        self.set(&member, true).await
    }

    /// Deactivates an alarm and returns whether it was active.
    pub(super) async fn deactivate(&self, member: AlarmMember) -> Result<bool, Status> {
        let was_active = self.list(AlarmType::None).await?.contains(&member);
        if was_active {
            self.set(&member, false).await?;
        }
        Ok(was_active)
    }

    /// Rejects a request that an active alarm blocks. `puts` says whether the request needs space.
    pub(super) async fn check(&self, puts: bool) -> Result<(), Status> {
        self.load().await?;
        let raised = self.active.read();
        let is_active =
            |kind: AlarmType| raised.iter().flat_map(|r| &r.all).any(|(_, alarm)| *alarm == kind as i32);
        if is_active(AlarmType::Corrupt) {
            return Err(Status::data_loss("etcdserver: corrupt cluster"));
        }
        if puts && self.blocks_puts && is_active(AlarmType::Nospace) { Err(no_space()) } else { Ok(()) }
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

    async fn set(&self, member: &AlarmMember, raised: bool) -> Result<(), Status> {
        let name: Bytes = [ALARM_PREFIX, &member.encode_to_vec()].concat().into();
        // A full store must still raise `NOSPACE`, so an alarm that cannot be persisted stays active in
        // memory until the server exits.
        let changes = vec![(name, raised.then(Bytes::new))];
        let persist = async { records::writable(&*self.store)?.write_records(changes).await };
        if let Err(error) = persist.await {
            tracing::warn!(%error, "failed to persist alarm");
        }
        let mut all = self.active.write();
        let all = &mut all.get_or_insert_default().all;
        let alarm = (member.member_id, member.alarm);
        if raised {
            all.insert(alarm)
        } else {
            all.remove(&alarm)
        };
        Ok(())
    }

    async fn load(&self) -> Result<(), Status> {
        let version = records::version(&*self.store);
        if self.active.read().as_ref().is_some_and(|raised| raised.version == version) {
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
