use std::fmt;

use crate::v1::AuthConfig;

/// Omits the registry credentials, which the generated `Debug` would print to logs.
impl fmt::Debug for AuthConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthConfig")
            .field("username", &self.username)
            .field("server_address", &self.server_address)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_config_debug_redacts_credentials() {
        let auth = AuthConfig {
            username: "me".into(),
            password: "s3cret".into(),
            auth: "s3cret".into(),
            identity_token: "s3cret".into(),
            registry_token: "s3cret".into(),
            ..AuthConfig::default()
        };
        let printed = format!("{auth:?}");
        assert!(printed.contains("me") && !printed.contains("s3cret"), "{printed}");
    }
}
