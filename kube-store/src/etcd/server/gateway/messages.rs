//! Generated from the proto files: the messages that their methods need.

use super::schema::{Kind, Message, many, one};

pub(super) static ALARM_MEMBER: Message = Message(&[
    one(1, "memberID", Kind::Uint64),
    one(2, "alarm", Kind::Enum(&["NONE", "NOSPACE", "CORRUPT"])),
]);

pub(super) static ALARM_REQUEST: Message = Message(&[
    one(1, "action", Kind::Enum(&["GET", "ACTIVATE", "DEACTIVATE"])),
    one(2, "memberID", Kind::Uint64),
    one(3, "alarm", Kind::Enum(&["NONE", "NOSPACE", "CORRUPT"])),
]);

pub(super) static ALARM_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "alarms", Kind::Message(&ALARM_MEMBER)),
]);

pub(super) static AUTHENTICATE_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
    one(2, "password", Kind::Text),
]);

pub(super) static AUTHENTICATE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "token", Kind::Text),
]);

pub(super) static AUTH_DISABLE_REQUEST: Message = Message(&[]);

pub(super) static AUTH_DISABLE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_ENABLE_REQUEST: Message = Message(&[]);

pub(super) static AUTH_ENABLE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_ROLE_ADD_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
]);

pub(super) static AUTH_ROLE_ADD_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_ROLE_DELETE_REQUEST: Message = Message(&[
    one(1, "role", Kind::Text),
]);

pub(super) static AUTH_ROLE_DELETE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_ROLE_GET_REQUEST: Message = Message(&[
    one(1, "role", Kind::Text),
]);

pub(super) static AUTH_ROLE_GET_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "perm", Kind::Message(&PERMISSION)),
]);

pub(super) static AUTH_ROLE_GRANT_PERMISSION_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
    one(2, "perm", Kind::Message(&PERMISSION)),
]);

pub(super) static AUTH_ROLE_GRANT_PERMISSION_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_ROLE_LIST_REQUEST: Message = Message(&[]);

pub(super) static AUTH_ROLE_LIST_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "roles", Kind::Text),
]);

pub(super) static AUTH_ROLE_REVOKE_PERMISSION_REQUEST: Message = Message(&[
    one(1, "role", Kind::Text),
    one(2, "key", Kind::Bytes),
    one(3, "range_end", Kind::Bytes),
]);

pub(super) static AUTH_ROLE_REVOKE_PERMISSION_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_STATUS_REQUEST: Message = Message(&[]);

pub(super) static AUTH_STATUS_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "enabled", Kind::Bool),
    one(3, "authRevision", Kind::Uint64),
]);

pub(super) static AUTH_USER_ADD_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
    one(2, "password", Kind::Text),
    one(3, "options", Kind::Message(&USER_ADD_OPTIONS)),
    one(4, "hashedPassword", Kind::Text),
]);

pub(super) static AUTH_USER_ADD_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_USER_CHANGE_PASSWORD_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
    one(2, "password", Kind::Text),
    one(3, "hashedPassword", Kind::Text),
]);

pub(super) static AUTH_USER_CHANGE_PASSWORD_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_USER_DELETE_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
]);

pub(super) static AUTH_USER_DELETE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_USER_GET_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
]);

pub(super) static AUTH_USER_GET_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "roles", Kind::Text),
]);

pub(super) static AUTH_USER_GRANT_ROLE_REQUEST: Message = Message(&[
    one(1, "user", Kind::Text),
    one(2, "role", Kind::Text),
]);

pub(super) static AUTH_USER_GRANT_ROLE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static AUTH_USER_LIST_REQUEST: Message = Message(&[]);

pub(super) static AUTH_USER_LIST_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "users", Kind::Text),
]);

pub(super) static AUTH_USER_REVOKE_ROLE_REQUEST: Message = Message(&[
    one(1, "name", Kind::Text),
    one(2, "role", Kind::Text),
]);

pub(super) static AUTH_USER_REVOKE_ROLE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static CAMPAIGN_REQUEST: Message = Message(&[
    one(1, "name", Kind::Bytes),
    one(2, "lease", Kind::Int64),
    one(3, "value", Kind::Bytes),
]);

pub(super) static CAMPAIGN_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "leader", Kind::Message(&LEADER_KEY)),
]);

pub(super) static COMPACTION_REQUEST: Message = Message(&[
    one(1, "revision", Kind::Int64),
    one(2, "physical", Kind::Bool),
]);

pub(super) static COMPACTION_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static COMPARE: Message = Message(&[
    one(1, "result", Kind::Enum(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])),
    one(2, "target", Kind::Enum(&["VERSION", "CREATE", "MOD", "VALUE", "LEASE"])),
    one(3, "key", Kind::Bytes),
    one(4, "version", Kind::Int64),
    one(5, "create_revision", Kind::Int64),
    one(6, "mod_revision", Kind::Int64),
    one(7, "value", Kind::Bytes),
    one(8, "lease", Kind::Int64),
    one(64, "range_end", Kind::Bytes),
]);

pub(super) static DEFRAGMENT_REQUEST: Message = Message(&[]);

pub(super) static DEFRAGMENT_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static DELETE_RANGE_REQUEST: Message = Message(&[
    one(1, "key", Kind::Bytes),
    one(2, "range_end", Kind::Bytes),
    one(3, "prev_kv", Kind::Bool),
]);

pub(super) static DELETE_RANGE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "deleted", Kind::Int64),
    many(3, "prev_kvs", Kind::Message(&KEY_VALUE)),
]);

pub(super) static DOWNGRADE_REQUEST: Message = Message(&[
    one(1, "action", Kind::Enum(&["VALIDATE", "ENABLE", "CANCEL"])),
    one(2, "version", Kind::Text),
]);

pub(super) static DOWNGRADE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "version", Kind::Text),
]);

pub(super) static EVENT: Message = Message(&[
    one(1, "type", Kind::Enum(&["PUT", "DELETE"])),
    one(2, "kv", Kind::Message(&KEY_VALUE)),
    one(3, "prev_kv", Kind::Message(&KEY_VALUE)),
]);

pub(super) static HASH_KV_REQUEST: Message = Message(&[
    one(1, "revision", Kind::Int64),
]);

pub(super) static HASH_KV_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "hash", Kind::Uint32),
    one(3, "compact_revision", Kind::Int64),
    one(4, "hash_revision", Kind::Int64),
]);

pub(super) static HASH_REQUEST: Message = Message(&[]);

pub(super) static HASH_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "hash", Kind::Uint32),
]);

pub(super) static KEY_VALUE: Message = Message(&[
    one(1, "key", Kind::Bytes),
    one(2, "create_revision", Kind::Int64),
    one(3, "mod_revision", Kind::Int64),
    one(4, "version", Kind::Int64),
    one(5, "value", Kind::Bytes),
    one(6, "lease", Kind::Int64),
]);

pub(super) static LEADER_KEY: Message = Message(&[
    one(1, "name", Kind::Bytes),
    one(2, "key", Kind::Bytes),
    one(3, "rev", Kind::Int64),
    one(4, "lease", Kind::Int64),
]);

pub(super) static LEADER_REQUEST: Message = Message(&[
    one(1, "name", Kind::Bytes),
]);

pub(super) static LEADER_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "kv", Kind::Message(&KEY_VALUE)),
]);

pub(super) static LEASE_GRANT_REQUEST: Message = Message(&[
    one(1, "TTL", Kind::Int64),
    one(2, "ID", Kind::Int64),
]);

pub(super) static LEASE_GRANT_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "ID", Kind::Int64),
    one(3, "TTL", Kind::Int64),
    one(4, "error", Kind::Text),
]);

pub(super) static LEASE_KEEP_ALIVE_REQUEST: Message = Message(&[
    one(1, "ID", Kind::Int64),
]);

pub(super) static LEASE_KEEP_ALIVE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "ID", Kind::Int64),
    one(3, "TTL", Kind::Int64),
]);

pub(super) static LEASE_LEASES_REQUEST: Message = Message(&[]);

pub(super) static LEASE_LEASES_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "leases", Kind::Message(&LEASE_STATUS)),
]);

pub(super) static LEASE_REVOKE_REQUEST: Message = Message(&[
    one(1, "ID", Kind::Int64),
]);

pub(super) static LEASE_REVOKE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static LEASE_STATUS: Message = Message(&[
    one(1, "ID", Kind::Int64),
]);

pub(super) static LEASE_TIME_TO_LIVE_REQUEST: Message = Message(&[
    one(1, "ID", Kind::Int64),
    one(2, "keys", Kind::Bool),
]);

pub(super) static LEASE_TIME_TO_LIVE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "ID", Kind::Int64),
    one(3, "TTL", Kind::Int64),
    one(4, "grantedTTL", Kind::Int64),
    many(5, "keys", Kind::Bytes),
]);

pub(super) static LOCK_REQUEST: Message = Message(&[
    one(1, "name", Kind::Bytes),
    one(2, "lease", Kind::Int64),
]);

pub(super) static LOCK_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "key", Kind::Bytes),
]);

pub(super) static MEMBER: Message = Message(&[
    one(1, "ID", Kind::Uint64),
    one(2, "name", Kind::Text),
    many(3, "peerURLs", Kind::Text),
    many(4, "clientURLs", Kind::Text),
    one(5, "isLearner", Kind::Bool),
]);

pub(super) static MEMBER_ADD_REQUEST: Message = Message(&[
    many(1, "peerURLs", Kind::Text),
    one(2, "isLearner", Kind::Bool),
]);

pub(super) static MEMBER_ADD_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "member", Kind::Message(&MEMBER)),
    many(3, "members", Kind::Message(&MEMBER)),
]);

pub(super) static MEMBER_LIST_REQUEST: Message = Message(&[
    one(1, "linearizable", Kind::Bool),
]);

pub(super) static MEMBER_LIST_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "members", Kind::Message(&MEMBER)),
]);

pub(super) static MEMBER_PROMOTE_REQUEST: Message = Message(&[
    one(1, "ID", Kind::Uint64),
]);

pub(super) static MEMBER_PROMOTE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "members", Kind::Message(&MEMBER)),
]);

pub(super) static MEMBER_REMOVE_REQUEST: Message = Message(&[
    one(1, "ID", Kind::Uint64),
]);

pub(super) static MEMBER_REMOVE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "members", Kind::Message(&MEMBER)),
]);

pub(super) static MEMBER_UPDATE_REQUEST: Message = Message(&[
    one(1, "ID", Kind::Uint64),
    many(2, "peerURLs", Kind::Text),
]);

pub(super) static MEMBER_UPDATE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "members", Kind::Message(&MEMBER)),
]);

pub(super) static MOVE_LEADER_REQUEST: Message = Message(&[
    one(1, "targetID", Kind::Uint64),
]);

pub(super) static MOVE_LEADER_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static PERMISSION: Message = Message(&[
    one(1, "permType", Kind::Enum(&["READ", "WRITE", "READWRITE"])),
    one(2, "key", Kind::Bytes),
    one(3, "range_end", Kind::Bytes),
]);

pub(super) static PROCLAIM_REQUEST: Message = Message(&[
    one(1, "leader", Kind::Message(&LEADER_KEY)),
    one(2, "value", Kind::Bytes),
]);

pub(super) static PROCLAIM_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static PUT_REQUEST: Message = Message(&[
    one(1, "key", Kind::Bytes),
    one(2, "value", Kind::Bytes),
    one(3, "lease", Kind::Int64),
    one(4, "prev_kv", Kind::Bool),
    one(5, "ignore_value", Kind::Bool),
    one(6, "ignore_lease", Kind::Bool),
]);

pub(super) static PUT_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "prev_kv", Kind::Message(&KEY_VALUE)),
]);

pub(super) static RANGE_REQUEST: Message = Message(&[
    one(1, "key", Kind::Bytes),
    one(2, "range_end", Kind::Bytes),
    one(3, "limit", Kind::Int64),
    one(4, "revision", Kind::Int64),
    one(5, "sort_order", Kind::Enum(&["NONE", "ASCEND", "DESCEND"])),
    one(6, "sort_target", Kind::Enum(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"])),
    one(7, "serializable", Kind::Bool),
    one(8, "keys_only", Kind::Bool),
    one(9, "count_only", Kind::Bool),
    one(10, "min_mod_revision", Kind::Int64),
    one(11, "max_mod_revision", Kind::Int64),
    one(12, "min_create_revision", Kind::Int64),
    one(13, "max_create_revision", Kind::Int64),
]);

pub(super) static RANGE_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    many(2, "kvs", Kind::Message(&KEY_VALUE)),
    one(3, "more", Kind::Bool),
    one(4, "count", Kind::Int64),
]);

pub(super) static REQUEST_OP: Message = Message(&[
    one(1, "request_range", Kind::Message(&RANGE_REQUEST)),
    one(2, "request_put", Kind::Message(&PUT_REQUEST)),
    one(3, "request_delete_range", Kind::Message(&DELETE_RANGE_REQUEST)),
    one(4, "request_txn", Kind::Message(&TXN_REQUEST)),
]);

pub(super) static RESIGN_REQUEST: Message = Message(&[
    one(1, "leader", Kind::Message(&LEADER_KEY)),
]);

pub(super) static RESIGN_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static RESPONSE_HEADER: Message = Message(&[
    one(1, "cluster_id", Kind::Uint64),
    one(2, "member_id", Kind::Uint64),
    one(3, "revision", Kind::Int64),
    one(4, "raft_term", Kind::Uint64),
]);

pub(super) static RESPONSE_OP: Message = Message(&[
    one(1, "response_range", Kind::Message(&RANGE_RESPONSE)),
    one(2, "response_put", Kind::Message(&PUT_RESPONSE)),
    one(3, "response_delete_range", Kind::Message(&DELETE_RANGE_RESPONSE)),
    one(4, "response_txn", Kind::Message(&TXN_RESPONSE)),
]);

pub(super) static SNAPSHOT_REQUEST: Message = Message(&[]);

pub(super) static SNAPSHOT_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "remaining_bytes", Kind::Uint64),
    one(3, "blob", Kind::Bytes),
    one(4, "version", Kind::Text),
]);

pub(super) static STATUS_REQUEST: Message = Message(&[]);

pub(super) static STATUS_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "version", Kind::Text),
    one(3, "dbSize", Kind::Int64),
    one(4, "leader", Kind::Uint64),
    one(5, "raftIndex", Kind::Uint64),
    one(6, "raftTerm", Kind::Uint64),
    one(7, "raftAppliedIndex", Kind::Uint64),
    many(8, "errors", Kind::Text),
    one(9, "dbSizeInUse", Kind::Int64),
    one(10, "isLearner", Kind::Bool),
    one(11, "storageVersion", Kind::Text),
    one(12, "dbSizeQuota", Kind::Int64),
]);

pub(super) static TXN_REQUEST: Message = Message(&[
    many(1, "compare", Kind::Message(&COMPARE)),
    many(2, "success", Kind::Message(&REQUEST_OP)),
    many(3, "failure", Kind::Message(&REQUEST_OP)),
]);

pub(super) static TXN_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "succeeded", Kind::Bool),
    many(3, "responses", Kind::Message(&RESPONSE_OP)),
]);

pub(super) static UNLOCK_REQUEST: Message = Message(&[
    one(1, "key", Kind::Bytes),
]);

pub(super) static UNLOCK_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
]);

pub(super) static USER_ADD_OPTIONS: Message = Message(&[
    one(1, "no_password", Kind::Bool),
]);

pub(super) static WATCH_CANCEL_REQUEST: Message = Message(&[
    one(1, "watch_id", Kind::Int64),
]);

pub(super) static WATCH_CREATE_REQUEST: Message = Message(&[
    one(1, "key", Kind::Bytes),
    one(2, "range_end", Kind::Bytes),
    one(3, "start_revision", Kind::Int64),
    one(4, "progress_notify", Kind::Bool),
    many(5, "filters", Kind::Enum(&["NOPUT", "NODELETE"])),
    one(6, "prev_kv", Kind::Bool),
    one(7, "watch_id", Kind::Int64),
    one(8, "fragment", Kind::Bool),
]);

pub(super) static WATCH_PROGRESS_REQUEST: Message = Message(&[]);

pub(super) static WATCH_REQUEST: Message = Message(&[
    one(1, "create_request", Kind::Message(&WATCH_CREATE_REQUEST)),
    one(2, "cancel_request", Kind::Message(&WATCH_CANCEL_REQUEST)),
    one(3, "progress_request", Kind::Message(&WATCH_PROGRESS_REQUEST)),
]);

pub(super) static WATCH_RESPONSE: Message = Message(&[
    one(1, "header", Kind::Message(&RESPONSE_HEADER)),
    one(2, "watch_id", Kind::Int64),
    one(3, "created", Kind::Bool),
    one(4, "canceled", Kind::Bool),
    one(5, "compact_revision", Kind::Int64),
    one(6, "cancel_reason", Kind::Text),
    one(7, "fragment", Kind::Bool),
    many(11, "events", Kind::Message(&EVENT)),
]);
