//! One target for each parser.

mod authority;
mod cel;
mod json_path;
mod jwt;
mod proxy_protocol;
mod regexp;
mod spdy;
mod tar;
mod template;
mod x509;
mod yaml;

pub use self::authority::AUTHORITY;
pub use self::cel::CEL;
pub use self::json_path::{JSON_PATH, JsonPath};
pub use self::jwt::JWT;
pub use self::proxy_protocol::PROXY_PROTOCOL;
pub use self::regexp::REGEXP;
pub use self::spdy::SPDY;
pub use self::tar::TAR;
pub use self::template::TEMPLATE;
pub use self::x509::X509;
pub use self::yaml::YAML;

/// All targets.
pub const ALL: [crate::Target; 11] =
    [AUTHORITY, CEL, JSON_PATH, JWT, PROXY_PROTOCOL, REGEXP, SPDY, TAR, TEMPLATE, X509, YAML];
