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

pub(super) async fn reconcile(prefix: &str, has_interfaces: bool, action: FirewallAction) -> FirewallState {
    let zone = format!("--zone={TRUSTED_ZONE}");
    let add = format!("--add-interface={prefix}+");
    let remove = format!("--remove-interface={prefix}+");

    let is_open = match (action, has_interfaces) {
        (FirewallAction::Open, false) => firewall_cmd(&[&zone, &add]).await.map(|_| true),
        (FirewallAction::Close, true) if !is_permanent(&zone, prefix).await => {
            firewall_cmd(&[&zone, &remove]).await.map(|_| false)
        }
        _ => Ok(has_interfaces),
    };
    let firewall = "firewalld".to_owned();
    match is_open {
        Ok(true) => FirewallState::Open { firewall, rules: "accepts the cluster's traffic".to_owned() },
        closed => FirewallState::Blocked {
            firewall,
            can_open: true,
            cause: closed.err().map_or_default(|error| error.to_string()),
            remedy: format!("firewall-cmd --permanent {zone} {add} && firewall-cmd --reload"),
        },
    }
}

/// Returns whether the administrator has added the interfaces, since the cluster never does so permanently.
async fn is_permanent(zone: &str, prefix: &str) -> bool {
    firewall_cmd(&["--permanent", zone, &format!("--query-interface={prefix}+")]).await.is_ok()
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
