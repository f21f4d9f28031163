//! Auth requests for the differential tests: user and role management, and logging in.

use parking_lot::Mutex;
use std::sync::Arc;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::server_client::{NormalizedResponse, NormalizingEtcdClient, answer, header};
use kube_store::internal::wire::etcdserverpb as pb;
use pb::permission::Type;

/// The password of every user that has one.
const PASSWORD: &str = "pw";

/// A request to etcd's Auth service, or a change of the logged-in user.
#[derive(Debug, Clone)]
pub(super) enum AuthOp {
    Enable,
    Disable,
    /// `AuthStatus`, which etcd 3.4 does not have.
    Status,
    /// Authenticates, so that later requests are made as this user.
    LogIn(pb::AuthenticateRequest),
    /// Drops the token, so that later requests are anonymous.
    LogOut,
    AddUser(pb::AuthUserAddRequest),
    GetUser(&'static str),
    ListUsers,
    DeleteUser(&'static str),
    ChangePassword(&'static str),
    GrantRole(pb::AuthUserGrantRoleRequest),
    RevokeRole(pb::AuthUserRevokeRoleRequest),
    AddRole(&'static str),
    GetRole(&'static str),
    ListRoles,
    DeleteRole(&'static str),
    GrantPermission(pb::AuthRoleGrantPermissionRequest),
    RevokePermission(pb::AuthRoleRevokePermissionRequest),
}

const USERS: [&str; 4] = ["root", "ann", "bob", ""];
const ROLES: [&str; 4] = ["root", "reader", "writer", ""];

/// Picks a random name from `names`. The last name is empty, and is picked rarely.
fn random_name(rng: &mut fastrand::Rng, names: [&'static str; 4]) -> &'static str {
    let last = if rng.u32(0..20) == 0 { 4 } else { 3 };
    names[rng.usize(0..last)]
}

impl AuthOp {
    /// Returns a random user or role management request. `set` is the key range to use for permissions.
    pub(super) fn random(rng: &mut fastrand::Rng, set: (bytes::Bytes, bytes::Bytes)) -> Self {
        let user = random_name(rng, USERS);
        let role = random_name(rng, ROLES);
        let (mut key, mut range_end) = set;
        // Newer etcd versions reject a permission with an empty key, while 3.4 grants it.
        if key.is_empty() {
            key = bytes::Bytes::from_static(b"a");
        }
        // Derive the range end from the key, because etcd fails to find the right permission when two ranges
        // start at the same key.
        range_end = match key.last() {
            Some(last) if *last != u8::MAX && key.len() == 1 => vec![last + 1].into(),
            Some(_) if key.len() == 2 => bytes::Bytes::from_static(&[0]),
            _ => range_end.slice(..0),
        };
        match rng.u32(0..16) {
            0..2 => Self::AddUser(pb::AuthUserAddRequest {
                name: user.into(),
                password: PASSWORD.into(),
                // Root always needs a password, or the test could not log in to disable auth.
                options: (user != "root").then(|| pb::UserAddOptions { no_password: rng.u32(0..5) == 0 }),
                ..Default::default()
            }),
            // For an empty name, etcd 3.5 does a lookup while 3.4 rejects the name.
            2 => Self::GetUser(if user.is_empty() { "root" } else { user }),
            3 => Self::ListUsers,
            4 if rng.bool() => Self::DeleteUser(user),
            4 => Self::ChangePassword(user),
            5..8 => Self::GrantRole(pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() }),
            8 => Self::RevokeRole(pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() }),
            9..11 => Self::AddRole(role),
            11 => Self::GetRole(role),
            12 => Self::ListRoles,
            13 if rng.u32(0..3) == 0 => Self::DeleteRole(role),
            13..15 => {
                let perm_type = [Type::Read, Type::Write, Type::Readwrite][rng.usize(0..3)].into();
                let perm = Some(pb::Permission { perm_type, key, range_end });
                Self::GrantPermission(pb::AuthRoleGrantPermissionRequest { name: role.into(), perm })
            }
            _ => Self::RevokePermission(pb::AuthRoleRevokePermissionRequest {
                role: role.into(),
                key,
                range_end,
            }),
        }
    }

    pub(super) fn log_in(user: &str) -> Self {
        Self::LogIn(pb::AuthenticateRequest { name: user.into(), password: PASSWORD.into() })
    }

    /// Returns a login as a random user, occasionally with a wrong password.
    pub(super) fn random_log_in(rng: &mut fastrand::Rng) -> Self {
        let password = if rng.u32(0..10) == 0 { "wrong" } else { PASSWORD };
        Self::LogIn(pb::AuthenticateRequest {
            name: random_name(rng, USERS).into(),
            password: password.into(),
        })
    }

    /// Returns the requests that create the root user and role and enable auth.
    pub(super) fn enable_auth_ops() -> Vec<Self> {
        let user =
            pb::AuthUserAddRequest { name: "root".into(), password: PASSWORD.into(), ..Default::default() };
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        vec![Self::AddUser(user), Self::AddRole("root"), Self::GrantRole(grant), Self::Enable]
    }
}

/// An interceptor that adds the current auth token to each request.
#[derive(Debug, Clone, Default)]
pub(super) struct TokenInterceptor(Arc<Mutex<Option<MetadataValue<Ascii>>>>);

impl Interceptor for TokenInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &*self.0.lock() {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

impl NormalizingEtcdClient {
    pub(super) async fn send_auth_op(&mut self, op: AuthOp) -> NormalizedResponse {
        let auth = &mut self.auth;
        macro_rules! ask {
            ($method:ident, $request:expr) => {
                answer(auth.$method($request).await, |m| header(&mut m.header))
            };
        }
        match op {
            AuthOp::Enable => ask!(auth_enable, pb::AuthEnableRequest {}),
            AuthOp::Disable => {
                let outcome = ask!(auth_disable, pb::AuthDisableRequest {});
                if outcome.result.is_ok() {
                    // etcd 3.4 rejects a token while auth is disabled.
                    *self.token.0.lock() = None;
                }
                outcome
            }
            AuthOp::Status => answer(auth.auth_status(pb::AuthStatusRequest {}).await, |m| {
                // The servers differ in which changes increment the auth revision.
                m.auth_revision = m.auth_revision.min(1);
                header(&mut m.header)
            }),
            AuthOp::LogIn(request) => self.log_in(request).await,
            AuthOp::LogOut => {
                *self.token.0.lock() = None;
                NormalizedResponse { revision: None, result: Ok(String::new()) }
            }
            AuthOp::AddUser(request) => ask!(user_add, request),
            AuthOp::GetUser(name) => ask!(user_get, pb::AuthUserGetRequest { name: name.into() }),
            AuthOp::ListUsers => ask!(user_list, pb::AuthUserListRequest {}),
            AuthOp::DeleteUser(name) => ask!(user_delete, pb::AuthUserDeleteRequest { name: name.into() }),
            AuthOp::ChangePassword(name) => {
                let name = name.into();
                let password = PASSWORD.into();
                ask!(
                    user_change_password,
                    pb::AuthUserChangePasswordRequest { name, password, ..Default::default() }
                )
            }
            AuthOp::GrantRole(request) => ask!(user_grant_role, request),
            AuthOp::RevokeRole(request) => ask!(user_revoke_role, request),
            AuthOp::AddRole(name) => ask!(role_add, pb::AuthRoleAddRequest { name: name.into() }),
            AuthOp::GetRole(role) => ask!(role_get, pb::AuthRoleGetRequest { role: role.into() }),
            AuthOp::ListRoles => ask!(role_list, pb::AuthRoleListRequest {}),
            AuthOp::DeleteRole(role) => ask!(role_delete, pb::AuthRoleDeleteRequest { role: role.into() }),
            AuthOp::GrantPermission(request) => ask!(role_grant_permission, request),
            AuthOp::RevokePermission(request) => ask!(role_revoke_permission, request),
        }
    }

    async fn log_in(&mut self, request: pb::AuthenticateRequest) -> NormalizedResponse {
        // Send no old token with an authentication request.
        *self.token.0.lock() = None;
        let response = self.auth.authenticate(request).await;
        let mut token = String::new();
        let mut outcome = answer(response, |m| {
            token = std::mem::take(&mut m.token);
            header(&mut m.header)
        });
        if outcome.result.as_ref().is_err_and(|error| error.contains("no password user")) {
            // etcd's error reveals to an unauthenticated client that the user has no password, so compare the
            // generic error instead.
            let reason = "InvalidArgument: etcdserver: authentication failed, invalid user ID or password";
            outcome.result = Err(reason.into());
        }
        *self.token.0.lock() = token.parse().ok().filter(|_| !token.is_empty());
        outcome
    }
}
