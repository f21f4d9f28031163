//! Chooses the API version through which a custom resource is created.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinitionSpec;

/// The reason why a CRD does not accept objects of the version in which they were stored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum VersionError {
    #[error("its CRD has no version {0}. Install a release of the CRD that has it")]
    Unknown(String),
    #[error(
        "its CRD does not serve {0}, and only its webhook can convert that. Set `served` for that version"
    )]
    NeedsWebhook(String),
    #[error("its CRD serves no version. Set `served` for {0}")]
    NoneServed(String),
}

/// Returns the `stored` version if it is served, or else one that differs from it only in name.
pub(super) fn served_version<'a>(
    definition: &'a CustomResourceDefinitionSpec,
    stored: &str,
) -> Result<&'a str, VersionError> {
    let Some(own) = definition.versions.iter().find(|version| version.name == stored) else {
        return Err(VersionError::Unknown(stored.to_owned()));
    };
    if own.served {
        return Ok(&own.name);
    }
    if definition.conversion.as_ref().is_some_and(|conversion| conversion.strategy != "None") {
        return Err(VersionError::NeedsWebhook(stored.to_owned()));
    }

    // Another schema may prune fields.
    let served = definition.versions.iter().filter(|version| version.served);
    match served.max_by_key(|version| version.schema == own.schema) {
        Some(version) => Ok(&version.name),
        None => Err(VersionError::NoneServed(stored.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn served_version_replaces_the_stored_one_only_without_conversion() {
        for (strategy, stored, expected) in [
            ("None", "v1", Ok("v2")),
            ("Webhook", "v2", Ok("v2")),
            ("Webhook", "v1", Err(VersionError::NeedsWebhook("v1".into()))),
            ("None", "v0", Err(VersionError::Unknown("v0".into()))),
        ] {
            let versions = json!([{"name": "v1", "served": false}, {"name": "v2", "served": true}]);
            let definition =
                from_value(json!({"conversion": {"strategy": strategy}, "versions": versions})).unwrap();
            assert_eq!(served_version(&definition, stored), expected);
        }
    }
}
