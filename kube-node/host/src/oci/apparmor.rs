//! Reads and writes `process.apparmorProfile`, which is in `config.json` but has no field in `Spec`.

use serde::Deserialize;
use serde_json::Value;

/// The name of a container's AppArmor profile, if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[doc(hidden)]
pub struct AppArmorProfileName(pub Option<String>);

impl AppArmorProfileName {
    /// Adds this AppArmor profile, if set, to a serialized `config.json`.
    #[doc(hidden)]
    pub fn add_to_config(&self, config: Vec<u8>) -> serde_json::Result<Vec<u8>> {
        let Some(profile) = &self.0 else { return Ok(config) };
        let mut config: Value = serde_json::from_slice(&config)?;
        if let Some(Value::Object(process)) = config.get_mut("process") {
            process.insert("apparmorProfile".to_owned(), profile.as_str().into());
        }
        serde_json::to_vec(&config)
    }

    /// Reads the AppArmor profile from a serialized `config.json`.
    #[doc(hidden)]
    pub fn from_config(config: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct AppArmorSpecFragment {
            process: AppArmorProcessFragment,
        }
        #[derive(Deserialize)]
        struct AppArmorProcessFragment {
            #[serde(default, rename = "apparmorProfile")]
            profile: AppArmorProfileName,
        }
        Ok(serde_json::from_slice::<AppArmorSpecFragment>(config)?.process.profile)
    }
}
