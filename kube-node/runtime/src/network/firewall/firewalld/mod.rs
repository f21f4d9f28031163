//! Adds the pod interfaces to firewalld's `trusted` zone. firewalld drops such runtime changes on every reload.
//!
//! A narrower zone or policy would need a reload, which discards the administrator's runtime changes, and could
//! not match a mark either. So the cluster's own table takes back what the trust gives in excess.

mod zones;

use std::collections::BTreeMap;
use std::io;

use super::{FirewallAction, FirewallState, command};
pub(super) use zones::{Origin, ZoneRules};
use zones::{Section, TRUSTED_ZONE};

const FIREWALL_NAME: &str = "firewalld";

/// Performs `action` for the interfaces whose names start with `prefix`, and returns firewalld's resulting state.
/// `has_interfaces` tells whether its rules cover those interfaces already.
pub(super) async fn reconcile(prefix: &str, has_interfaces: bool, action: FirewallAction) -> FirewallState {
    if has_interfaces {
        match action {
            FirewallAction::Open | FirewallAction::Inspect => open_state(),
            FirewallAction::Close => distrust_interfaces(prefix).await,
        }
    } else {
        match action {
            FirewallAction::Open => trust_interfaces(prefix).await,
            FirewallAction::Inspect | FirewallAction::Close => blocked_state(prefix, None),
        }
    }
}

async fn trust_interfaces(prefix: &str) -> FirewallState {
    let zone = format!("--zone={TRUSTED_ZONE}");
    match firewall_cmd(&[&zone, &format!("--add-interface={prefix}+")]).await {
        Ok(_) => open_state(),
        Err(error) => blocked_state(prefix, Some(error)),
    }
}

async fn distrust_interfaces(prefix: &str) -> FirewallState {
    let zone = format!("--zone={TRUSTED_ZONE}");

    // A permanent entry is the administrator's, since the cluster never adds one. The query fails if there is none.
    let query = firewall_cmd(&["--permanent", &zone, &format!("--query-interface={prefix}+")]).await;
    if query.is_ok() {
        return open_state();
    }

    let removed = firewall_cmd(&[&zone, &format!("--remove-interface={prefix}+")]).await;
    blocked_state(prefix, removed.err())
}

fn open_state() -> FirewallState {
    FirewallState::Open {
        firewall: FIREWALL_NAME.to_owned(),
        rules: "accepts the cluster's traffic".to_owned(),
    }
}

/// Returns the blocked state, with the error of the update if one has failed.
fn blocked_state(prefix: &str, failure: Option<io::Error>) -> FirewallState {
    FirewallState::Blocked {
        firewall: FIREWALL_NAME.to_owned(),
        can_open: true,
        cause: failure.map_or_default(|error| error.to_string()),
        remedy: format!(
            "firewall-cmd --permanent --zone={TRUSTED_ZONE} --add-interface={prefix}+ && firewall-cmd --reload"
        ),
    }
}

/// Reads what the administrator's zones allow. Returns `None` if they leave the cluster nothing to restrict.
pub(super) async fn read_zones(prefix: &str) -> io::Result<Option<ZoneRules>> {
    let default_zone = firewall_cmd(&["--get-default-zone"]).await?;
    let listing = firewall_cmd(&["--list-all-zones"]).await?;
    let zones = zones::relevant(&listing, default_zone.trim());

    let mut services = BTreeMap::new();
    let mut pending: Vec<_> = zones.iter().flat_map(Section::service_names).collect();
    while let Some(name) = pending.pop() {
        if services.contains_key(&name) {
            continue;
        }
        let listing = firewall_cmd(&[&format!("--info-service={name}")]).await?;
        let service = Section::parse_all(&listing).pop().unwrap_or_default();
        pending.extend(service.service_names());
        services.insert(name, service);
    }
    Ok(ZoneRules::new(&zones, default_zone.trim(), &services, prefix))
}

async fn firewall_cmd(arguments: &[&str]) -> io::Result<String> {
    command::run("firewall-cmd", arguments, "").await
}
