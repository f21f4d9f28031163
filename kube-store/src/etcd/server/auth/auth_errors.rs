//! etcd's auth errors. Their text must match exactly, because Go clients compare it.

use tonic::{Code, Status};

/// The error for a login on a server that has no JWT signing key.
pub(super) fn verify_only_key() -> Status {
    Status::unknown("auth: token signing attempted with verify-only key")
}

/// Defines a constructor for each error, from its name, gRPC code and message.
macro_rules! status_constructors {
    ($($name:ident: $code:ident $text:literal,)*) => {
        $(pub(in crate::etcd::server) fn $name() -> Status {
            Status::new(Code::$code, concat!("etcdserver: ", $text))
        })*
    };
}

status_constructors! {
    no_root_user: FailedPrecondition "root user does not exist",
    no_root_role: FailedPrecondition "root user does not have root role",
    user_exists: FailedPrecondition "user name already exists",
    no_user: InvalidArgument "user name is empty",
    user_not_found: FailedPrecondition "user name not found",
    role_exists: FailedPrecondition "role name already exists",
    role_not_found: FailedPrecondition "role name not found",
    no_role: InvalidArgument "role name is empty",
    auth_failed: InvalidArgument "authentication failed, invalid user ID or password",
    denied: PermissionDenied "permission denied",
    role_not_granted: FailedPrecondition "role is not granted to the user",
    permission_not_granted: FailedPrecondition "permission is not granted to the role",
    not_enabled: FailedPrecondition "authentication is not enabled",
    invalid_token: Unauthenticated "invalid auth token",
    invalid_management: InvalidArgument "invalid auth management",
    old_revision: InvalidArgument "revision of auth store is old",
    no_permission: InvalidArgument "permission not given",
}
