//! The auth state (users, roles and whether auth is enabled) and the administrative operations on it. Records
//! use etcd's own format and buckets, so snapshots carry them in both directions.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use super::auth_errors;
use super::key_interval::KeyInterval;
use crate::etcd::r#gen::etcdserverpb as pb;
use pb::permission::Type;

/// The name of the superuser and of its role.
pub(super) const ROOT: &str = "root";

const ENABLED_RECORD: &str = "auth/authEnabled";
const REVISION_RECORD: &str = "auth/authRevision";
/// The record for the token signing key. It is an extension that etcd ignores.
const TOKEN_KEY_RECORD: &str = "auth/tokenKey";
const USERS_PREFIX: &str = "authUsers/";
const ROLES_PREFIX: &str = "authRoles/";

/// Metadata records to write, or to delete where the value is `None`.
pub(super) type MetadataRecordChanges = Vec<(Bytes, Option<Bytes>)>;

/// A snapshot of all etcd users and roles.
#[derive(Debug, Clone, Default)]
pub(super) struct AuthState {
    pub(super) enabled: bool,
    /// The auth revision, which every change increments.
    pub(super) revision: u64,
    /// The stored record of the auth revision; `None` before the first change.
    revision_record: Option<Bytes>,
    /// The HMAC key that signs the built-in tokens.
    pub(super) token_key: Option<Bytes>,
    users: BTreeMap<String, pb::User>,
    roles: BTreeMap<String, pb::Role>,
}

/// The kind of access that an operation needs to keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::etcd::server) enum KeyAccess {
    Read,
    Write,
}

impl KeyAccess {
    fn is_granted_by(self, permission: &pb::Permission) -> bool {
        match permission.perm_type() {
            Type::Readwrite => true,
            Type::Read => self == Self::Read,
            Type::Write => self == Self::Write,
        }
    }
}

impl AuthState {
    /// Decodes the auth state from the store's metadata records.
    pub(super) fn load(records: &BTreeMap<Bytes, Bytes>) -> Result<Self, prost::DecodeError> {
        let mut model = Self { revision: 1, ..Self::default() };
        for (name, value) in records {
            let name = String::from_utf8_lossy(name);
            if let Some(user) = name.strip_prefix(USERS_PREFIX) {
                model.users.insert(user.to_owned(), pb::User::decode(value.clone())?);
            } else if let Some(role) = name.strip_prefix(ROLES_PREFIX) {
                model.roles.insert(role.to_owned(), pb::Role::decode(value.clone())?);
            } else if name == ENABLED_RECORD {
                model.enabled = value.as_ref() == [1];
            } else if name == TOKEN_KEY_RECORD {
                model.token_key = Some(value.clone());
            } else if name == REVISION_RECORD {
                let number = value.first_chunk().map(|number| u64::from_be_bytes(*number));
                model.revision = number.unwrap_or(model.revision);
                model.revision_record = Some(value.clone());
            }
        }
        Ok(model)
    }

    /// Returns the auth revision's record, which serves as the compare-and-swap precondition for changes.
    pub(super) fn revision_record(&self) -> (Bytes, Option<Bytes>) {
        (REVISION_RECORD.into(), self.revision_record.clone())
    }

    /// Returns the record changes that turn `self` into `new`, and bumps the revision of `new`. Empty if
    /// nothing differs.
    pub(super) fn changes_to(&self, new: &mut Self) -> MetadataRecordChanges {
        let mut changes = MetadataRecordChanges::new();
        diff_bucket(USERS_PREFIX, &self.users, &new.users, &mut changes);
        diff_bucket(ROLES_PREFIX, &self.roles, &new.roles, &mut changes);
        if self.enabled != new.enabled {
            changes.push((ENABLED_RECORD.into(), Some(Bytes::from(vec![u8::from(new.enabled)]))));
        }
        if self.token_key != new.token_key {
            changes.push((TOKEN_KEY_RECORD.into(), new.token_key.clone()));
        }
        if !changes.is_empty() {
            new.revision = self.revision + 1;
            changes.push((REVISION_RECORD.into(), Some(new.revision.to_be_bytes().to_vec().into())));
        }
        changes
    }

    /// Returns a user's password hash, or `None` for a user created with `no_password`.
    pub(super) fn password_hash(&self, user: &str) -> Result<Option<Bytes>, Status> {
        let user = self.users.get(user).ok_or_else(auth_errors::auth_failed)?;
        if user.options.as_ref().is_some_and(|options| options.no_password) {
            return Ok(None);
        }
        Ok(Some(user.password.clone()))
    }

    pub(super) fn enable(&mut self) -> Result<(), Status> {
        let root = self.users.get(ROOT).ok_or_else(auth_errors::no_root_user)?;
        if !is_root(root) {
            return Err(auth_errors::no_root_role());
        }
        self.enabled = true;
        Ok(())
    }

    pub(super) fn add_user(
        &mut self,
        name: String,
        password: Bytes,
        options: Option<pb::UserAddOptions>,
    ) -> Result<(), Status> {
        if name.is_empty() {
            return Err(auth_errors::no_user());
        }
        if self.users.contains_key(&name) {
            return Err(auth_errors::user_exists());
        }
        let options = Some(options.unwrap_or_default());
        let user = pb::User { name: name.clone().into(), password, roles: Vec::new(), options };
        self.users.insert(name, user);
        Ok(())
    }

    pub(super) fn user_roles(&self, name: &str) -> Result<Vec<String>, Status> {
        self.users.get(name).map(|user| user.roles.clone()).ok_or_else(auth_errors::user_not_found)
    }

    pub(super) fn users(&self) -> Vec<String> {
        self.users.keys().cloned().collect()
    }

    pub(super) fn delete_user(&mut self, name: &str) -> Result<(), Status> {
        if self.enabled && name == ROOT {
            return Err(auth_errors::invalid_management());
        }
        self.users.remove(name).map(drop).ok_or_else(auth_errors::user_not_found)
    }

    pub(super) fn change_password(&mut self, name: &str, password: Bytes) -> Result<(), Status> {
        let user = self.user_mut(name)?;
        // A user created with `no_password` never gets a password.
        if !user.options.as_ref().is_some_and(|options| options.no_password) {
            user.password = password;
        }
        Ok(())
    }

    pub(super) fn grant_role(&mut self, user: &str, role: String) -> Result<(), Status> {
        let role_exists = role == ROOT || self.roles.contains_key(&role);
        let user = self.user_mut(user)?;
        if !role_exists {
            return Err(auth_errors::role_not_found());
        }
        if let Err(at) = user.roles.binary_search(&role) {
            user.roles.insert(at, role);
        }
        Ok(())
    }

    pub(super) fn revoke_role(&mut self, user: &str, role: &str) -> Result<(), Status> {
        if self.enabled && user == ROOT && role == ROOT {
            return Err(auth_errors::invalid_management());
        }
        let user = self.user_mut(user)?;
        let before = user.roles.len();
        user.roles.retain(|has| has != role);
        if user.roles.len() < before { Ok(()) } else { Err(auth_errors::role_not_granted()) }
    }

    pub(super) fn add_role(&mut self, name: String) -> Result<(), Status> {
        if name.is_empty() {
            return Err(auth_errors::no_role());
        }
        if self.roles.contains_key(&name) {
            return Err(auth_errors::role_exists());
        }
        let role = pb::Role { name: name.clone().into(), key_permission: Vec::new() };
        self.roles.insert(name, role);
        Ok(())
    }

    pub(super) fn permissions(&self, role: &str) -> Result<Vec<pb::Permission>, Status> {
        let found = self.roles.get(role).ok_or_else(auth_errors::role_not_found)?;
        Ok(found.key_permission.clone())
    }

    pub(super) fn roles(&self) -> Vec<String> {
        self.roles.keys().cloned().collect()
    }

    pub(super) fn delete_role(&mut self, name: &str) -> Result<(), Status> {
        if self.enabled && name == ROOT {
            return Err(auth_errors::invalid_management());
        }
        self.roles.remove(name).ok_or_else(auth_errors::role_not_found)?;
        for user in self.users.values_mut() {
            user.roles.retain(|role| role != name);
        }
        Ok(())
    }

    /// Grants a permission to a role. It replaces an earlier permission for the same range.
    pub(super) fn grant(&mut self, role: &str, permission: pb::Permission) -> Result<(), Status> {
        let role = self.role_mut(role)?;
        let same_range = role
            .key_permission
            .iter_mut()
            .find(|granted| granted.key == permission.key && granted.range_end == permission.range_end);
        match same_range {
            Some(existing) => existing.perm_type = permission.perm_type,
            None => {
                role.key_permission.push(permission);
                role.key_permission.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }
        Ok(())
    }

    pub(super) fn revoke(&mut self, role: &str, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        let role = self.role_mut(role)?;
        let before = role.key_permission.len();
        role.key_permission.retain(|p| p.key != key || p.range_end != range_end);
        if role.key_permission.len() < before { Ok(()) } else { Err(auth_errors::permission_not_granted()) }
    }

    /// Whether the user has the root role.
    pub(super) fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(is_root)
    }

    pub(super) fn has_role(&self, user: &str, role: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.iter().any(|has| has == role))
    }

    /// Whether the user has `access` to every key from `key` to `range_end`.
    pub(super) fn allows(&self, user: &str, access: KeyAccess, key: &Bytes, range_end: &Bytes) -> bool {
        let Some(user) = self.users.get(user) else { return false };
        if is_root(user) {
            return true;
        }
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        let permissions = roles.flat_map(|role| &role.key_permission).filter(|p| access.is_granted_by(p));
        let spans = permissions.map(|p| KeyInterval::new(&p.key, &p.range_end)).collect();
        KeyInterval::new(key, range_end).is_covered(spans)
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut pb::User, Status> {
        self.users.get_mut(name).ok_or_else(auth_errors::user_not_found)
    }

    fn role_mut(&mut self, name: &str) -> Result<&mut pb::Role, Status> {
        self.roles.get_mut(name).ok_or_else(auth_errors::role_not_found)
    }
}

fn is_root(user: &pb::User) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

/// Appends the record changes that turn the entries `old` of a bucket into `new`.
fn diff_bucket<T: Message + PartialEq>(
    bucket: &str,
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
    changes: &mut MetadataRecordChanges,
) {
    for key in old.keys() {
        if !new.contains_key(key) {
            changes.push((format!("{bucket}{key}").into(), None));
        }
    }
    for (key, value) in new {
        if old.get(key) != Some(value) {
            changes.push((format!("{bucket}{key}").into(), Some(value.encode_to_vec().into())));
        }
    }
}
