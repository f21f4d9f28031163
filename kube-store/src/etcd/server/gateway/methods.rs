//! Generated from the proto files: their methods.

use super::messages as m;
use super::schema::{Method, Streams, method};

#[cfg(test)]
pub(super) const METHODS: &[&Method] = &[
    &KV_RANGE,
    &KV_PUT,
    &KV_DELETE_RANGE,
    &KV_TXN,
    &KV_COMPACT,
    &WATCH_WATCH,
    &LEASE_LEASE_GRANT,
    &LEASE_LEASE_REVOKE,
    &LEASE_LEASE_KEEP_ALIVE,
    &LEASE_LEASE_TIME_TO_LIVE,
    &LEASE_LEASE_LEASES,
    &CLUSTER_MEMBER_ADD,
    &CLUSTER_MEMBER_REMOVE,
    &CLUSTER_MEMBER_UPDATE,
    &CLUSTER_MEMBER_LIST,
    &CLUSTER_MEMBER_PROMOTE,
    &MAINTENANCE_ALARM,
    &MAINTENANCE_STATUS,
    &MAINTENANCE_DEFRAGMENT,
    &MAINTENANCE_HASH,
    &MAINTENANCE_HASH_KV,
    &MAINTENANCE_SNAPSHOT,
    &MAINTENANCE_MOVE_LEADER,
    &MAINTENANCE_DOWNGRADE,
    &AUTH_AUTH_ENABLE,
    &AUTH_AUTH_DISABLE,
    &AUTH_AUTH_STATUS,
    &AUTH_AUTHENTICATE,
    &AUTH_USER_ADD,
    &AUTH_USER_GET,
    &AUTH_USER_LIST,
    &AUTH_USER_DELETE,
    &AUTH_USER_CHANGE_PASSWORD,
    &AUTH_USER_GRANT_ROLE,
    &AUTH_USER_REVOKE_ROLE,
    &AUTH_ROLE_ADD,
    &AUTH_ROLE_GET,
    &AUTH_ROLE_LIST,
    &AUTH_ROLE_DELETE,
    &AUTH_ROLE_GRANT_PERMISSION,
    &AUTH_ROLE_REVOKE_PERMISSION,
    &LOCK_LOCK,
    &LOCK_UNLOCK,
    &ELECTION_CAMPAIGN,
    &ELECTION_PROCLAIM,
    &ELECTION_LEADER,
    &ELECTION_OBSERVE,
    &ELECTION_RESIGN,
];

pub(super) static KV_RANGE: Method =
    method("/etcdserverpb.KV/Range", &m::RANGE_REQUEST, &m::RANGE_RESPONSE, Streams::None);
pub(super) static KV_PUT: Method =
    method("/etcdserverpb.KV/Put", &m::PUT_REQUEST, &m::PUT_RESPONSE, Streams::None);
pub(super) static KV_DELETE_RANGE: Method =
    method("/etcdserverpb.KV/DeleteRange", &m::DELETE_RANGE_REQUEST, &m::DELETE_RANGE_RESPONSE, Streams::None);
pub(super) static KV_TXN: Method =
    method("/etcdserverpb.KV/Txn", &m::TXN_REQUEST, &m::TXN_RESPONSE, Streams::None);
pub(super) static KV_COMPACT: Method =
    method("/etcdserverpb.KV/Compact", &m::COMPACTION_REQUEST, &m::COMPACTION_RESPONSE, Streams::None);
pub(super) static WATCH_WATCH: Method =
    method("/etcdserverpb.Watch/Watch", &m::WATCH_REQUEST, &m::WATCH_RESPONSE, Streams::Both);
pub(super) static LEASE_LEASE_GRANT: Method =
    method("/etcdserverpb.Lease/LeaseGrant", &m::LEASE_GRANT_REQUEST, &m::LEASE_GRANT_RESPONSE, Streams::None);
pub(super) static LEASE_LEASE_REVOKE: Method =
    method("/etcdserverpb.Lease/LeaseRevoke", &m::LEASE_REVOKE_REQUEST, &m::LEASE_REVOKE_RESPONSE, Streams::None);
pub(super) static LEASE_LEASE_KEEP_ALIVE: Method =
    method("/etcdserverpb.Lease/LeaseKeepAlive", &m::LEASE_KEEP_ALIVE_REQUEST, &m::LEASE_KEEP_ALIVE_RESPONSE, Streams::Both);
pub(super) static LEASE_LEASE_TIME_TO_LIVE: Method =
    method("/etcdserverpb.Lease/LeaseTimeToLive", &m::LEASE_TIME_TO_LIVE_REQUEST, &m::LEASE_TIME_TO_LIVE_RESPONSE, Streams::None);
pub(super) static LEASE_LEASE_LEASES: Method =
    method("/etcdserverpb.Lease/LeaseLeases", &m::LEASE_LEASES_REQUEST, &m::LEASE_LEASES_RESPONSE, Streams::None);
pub(super) static CLUSTER_MEMBER_ADD: Method =
    method("/etcdserverpb.Cluster/MemberAdd", &m::MEMBER_ADD_REQUEST, &m::MEMBER_ADD_RESPONSE, Streams::None);
pub(super) static CLUSTER_MEMBER_REMOVE: Method =
    method("/etcdserverpb.Cluster/MemberRemove", &m::MEMBER_REMOVE_REQUEST, &m::MEMBER_REMOVE_RESPONSE, Streams::None);
pub(super) static CLUSTER_MEMBER_UPDATE: Method =
    method("/etcdserverpb.Cluster/MemberUpdate", &m::MEMBER_UPDATE_REQUEST, &m::MEMBER_UPDATE_RESPONSE, Streams::None);
pub(super) static CLUSTER_MEMBER_LIST: Method =
    method("/etcdserverpb.Cluster/MemberList", &m::MEMBER_LIST_REQUEST, &m::MEMBER_LIST_RESPONSE, Streams::None);
pub(super) static CLUSTER_MEMBER_PROMOTE: Method =
    method("/etcdserverpb.Cluster/MemberPromote", &m::MEMBER_PROMOTE_REQUEST, &m::MEMBER_PROMOTE_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_ALARM: Method =
    method("/etcdserverpb.Maintenance/Alarm", &m::ALARM_REQUEST, &m::ALARM_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_STATUS: Method =
    method("/etcdserverpb.Maintenance/Status", &m::STATUS_REQUEST, &m::STATUS_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_DEFRAGMENT: Method =
    method("/etcdserverpb.Maintenance/Defragment", &m::DEFRAGMENT_REQUEST, &m::DEFRAGMENT_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_HASH: Method =
    method("/etcdserverpb.Maintenance/Hash", &m::HASH_REQUEST, &m::HASH_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_HASH_KV: Method =
    method("/etcdserverpb.Maintenance/HashKV", &m::HASH_KV_REQUEST, &m::HASH_KV_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_SNAPSHOT: Method =
    method("/etcdserverpb.Maintenance/Snapshot", &m::SNAPSHOT_REQUEST, &m::SNAPSHOT_RESPONSE, Streams::Down);
pub(super) static MAINTENANCE_MOVE_LEADER: Method =
    method("/etcdserverpb.Maintenance/MoveLeader", &m::MOVE_LEADER_REQUEST, &m::MOVE_LEADER_RESPONSE, Streams::None);
pub(super) static MAINTENANCE_DOWNGRADE: Method =
    method("/etcdserverpb.Maintenance/Downgrade", &m::DOWNGRADE_REQUEST, &m::DOWNGRADE_RESPONSE, Streams::None);
pub(super) static AUTH_AUTH_ENABLE: Method =
    method("/etcdserverpb.Auth/AuthEnable", &m::AUTH_ENABLE_REQUEST, &m::AUTH_ENABLE_RESPONSE, Streams::None);
pub(super) static AUTH_AUTH_DISABLE: Method =
    method("/etcdserverpb.Auth/AuthDisable", &m::AUTH_DISABLE_REQUEST, &m::AUTH_DISABLE_RESPONSE, Streams::None);
pub(super) static AUTH_AUTH_STATUS: Method =
    method("/etcdserverpb.Auth/AuthStatus", &m::AUTH_STATUS_REQUEST, &m::AUTH_STATUS_RESPONSE, Streams::None);
pub(super) static AUTH_AUTHENTICATE: Method =
    method("/etcdserverpb.Auth/Authenticate", &m::AUTHENTICATE_REQUEST, &m::AUTHENTICATE_RESPONSE, Streams::None);
pub(super) static AUTH_USER_ADD: Method =
    method("/etcdserverpb.Auth/UserAdd", &m::AUTH_USER_ADD_REQUEST, &m::AUTH_USER_ADD_RESPONSE, Streams::None);
pub(super) static AUTH_USER_GET: Method =
    method("/etcdserverpb.Auth/UserGet", &m::AUTH_USER_GET_REQUEST, &m::AUTH_USER_GET_RESPONSE, Streams::None);
pub(super) static AUTH_USER_LIST: Method =
    method("/etcdserverpb.Auth/UserList", &m::AUTH_USER_LIST_REQUEST, &m::AUTH_USER_LIST_RESPONSE, Streams::None);
pub(super) static AUTH_USER_DELETE: Method =
    method("/etcdserverpb.Auth/UserDelete", &m::AUTH_USER_DELETE_REQUEST, &m::AUTH_USER_DELETE_RESPONSE, Streams::None);
pub(super) static AUTH_USER_CHANGE_PASSWORD: Method =
    method("/etcdserverpb.Auth/UserChangePassword", &m::AUTH_USER_CHANGE_PASSWORD_REQUEST, &m::AUTH_USER_CHANGE_PASSWORD_RESPONSE, Streams::None);
pub(super) static AUTH_USER_GRANT_ROLE: Method =
    method("/etcdserverpb.Auth/UserGrantRole", &m::AUTH_USER_GRANT_ROLE_REQUEST, &m::AUTH_USER_GRANT_ROLE_RESPONSE, Streams::None);
pub(super) static AUTH_USER_REVOKE_ROLE: Method =
    method("/etcdserverpb.Auth/UserRevokeRole", &m::AUTH_USER_REVOKE_ROLE_REQUEST, &m::AUTH_USER_REVOKE_ROLE_RESPONSE, Streams::None);
pub(super) static AUTH_ROLE_ADD: Method =
    method("/etcdserverpb.Auth/RoleAdd", &m::AUTH_ROLE_ADD_REQUEST, &m::AUTH_ROLE_ADD_RESPONSE, Streams::None);
pub(super) static AUTH_ROLE_GET: Method =
    method("/etcdserverpb.Auth/RoleGet", &m::AUTH_ROLE_GET_REQUEST, &m::AUTH_ROLE_GET_RESPONSE, Streams::None);
pub(super) static AUTH_ROLE_LIST: Method =
    method("/etcdserverpb.Auth/RoleList", &m::AUTH_ROLE_LIST_REQUEST, &m::AUTH_ROLE_LIST_RESPONSE, Streams::None);
pub(super) static AUTH_ROLE_DELETE: Method =
    method("/etcdserverpb.Auth/RoleDelete", &m::AUTH_ROLE_DELETE_REQUEST, &m::AUTH_ROLE_DELETE_RESPONSE, Streams::None);
pub(super) static AUTH_ROLE_GRANT_PERMISSION: Method =
    method("/etcdserverpb.Auth/RoleGrantPermission", &m::AUTH_ROLE_GRANT_PERMISSION_REQUEST, &m::AUTH_ROLE_GRANT_PERMISSION_RESPONSE, Streams::None);
pub(super) static AUTH_ROLE_REVOKE_PERMISSION: Method =
    method("/etcdserverpb.Auth/RoleRevokePermission", &m::AUTH_ROLE_REVOKE_PERMISSION_REQUEST, &m::AUTH_ROLE_REVOKE_PERMISSION_RESPONSE, Streams::None);
pub(super) static LOCK_LOCK: Method =
    method("/v3lockpb.Lock/Lock", &m::LOCK_REQUEST, &m::LOCK_RESPONSE, Streams::None);
pub(super) static LOCK_UNLOCK: Method =
    method("/v3lockpb.Lock/Unlock", &m::UNLOCK_REQUEST, &m::UNLOCK_RESPONSE, Streams::None);
pub(super) static ELECTION_CAMPAIGN: Method =
    method("/v3electionpb.Election/Campaign", &m::CAMPAIGN_REQUEST, &m::CAMPAIGN_RESPONSE, Streams::None);
pub(super) static ELECTION_PROCLAIM: Method =
    method("/v3electionpb.Election/Proclaim", &m::PROCLAIM_REQUEST, &m::PROCLAIM_RESPONSE, Streams::None);
pub(super) static ELECTION_LEADER: Method =
    method("/v3electionpb.Election/Leader", &m::LEADER_REQUEST, &m::LEADER_RESPONSE, Streams::None);
pub(super) static ELECTION_OBSERVE: Method =
    method("/v3electionpb.Election/Observe", &m::LEADER_REQUEST, &m::LEADER_RESPONSE, Streams::Down);
pub(super) static ELECTION_RESIGN: Method =
    method("/v3electionpb.Election/Resign", &m::RESIGN_REQUEST, &m::RESIGN_RESPONSE, Streams::None);
