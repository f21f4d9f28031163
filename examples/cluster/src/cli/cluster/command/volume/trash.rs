//! The `cluster volume` subcommands for deleted volumes.

use std::fmt::Write;

use clap::Args;
use jiff::Timestamp;
use kube::ResourceExt;
use kube_cluster_backup::{ClusterTrash, DeletedVolume, TrashListing};
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::ClusterAdminAccess;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::table::format_table;

use super::AdminFlags;

#[derive(Args, Debug)]
pub(in super::super) struct RestoreFlags {
    /// The deleted volume, or its claim as NAMESPACE/NAME.
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// The claim to create for it [default: the deleted one].
    #[arg(long, value_name = "[NAMESPACE/]NAME")]
    claim: Option<String>,
    /// The node to take it from, if several have a copy.
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Run the checks without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Args, Debug)]
pub(in super::super) struct PurgeFlags {
    /// The deleted volumes, or their claims as NAMESPACE/NAME.
    #[arg(value_name = "VOLUME", required_unless_present = "all")]
    volumes: Vec<String>,
    /// Erase the deleted volumes of all nodes.
    #[arg(long, conflicts_with = "volumes")]
    all: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

/// Prints the deleted volumes, and then fails if a node could not be asked.
pub(super) async fn list(admin: &ClusterAdminAccess) -> Result<(), Failure> {
    let listing = admin.trash().await?.list().await?;
    Progress::new().say(&table(&listing.volumes));
    require_all_nodes(&listing)
}

impl RestoreFlags {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let trash = ClusterAdminAccess::from(self.admin).trash().await?;
        let mut listing = trash.list().await?;
        if let Some(node) = &self.node {
            listing.volumes.retain(|volume| volume.node == *node);
        }
        let volume = select_one(&listing, &self.volume)?;

        let mut claim = volume.claim()?;
        if let Some(new_name) = self.claim {
            match new_name.split_once('/') {
                Some((namespace, name)) => {
                    claim.metadata.namespace = Some(namespace.to_owned());
                    claim.metadata.name = Some(name.to_owned());
                }
                None => claim.metadata.name = Some(new_name),
            }
        }

        match trash.restore(volume, &claim, self.dry_run).await {
            Err(error @ kube_cluster_backup::Error::Conflict(_)) => {
                return Err(format!("{error}: delete it first, or choose another name with --claim").into());
            }
            restored => restored?,
        }

        let outcome = if self.dry_run { "dry run: nothing was changed; would restore" } else { "restored" };
        let (namespace, name) = (claim.namespace().unwrap_or_default(), claim.name_any());
        Progress::new()
            .say(&format!("{outcome} {} on {} as PVC {namespace}/{name}", volume.stored.name, volume.node));
        Ok(())
    }
}

impl PurgeFlags {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let trash = ClusterAdminAccess::from(self.admin).trash().await?;
        let listing = trash.list().await?;
        if self.all {
            purge(&trash, listing.volumes.iter().collect()).await?;
            return require_all_nodes(&listing);
        }

        // A typo in one name erases nothing.
        let mut selected = Vec::new();
        for name in &self.volumes {
            selected.extend(select(&listing, name)?);
        }
        purge(&trash, selected).await
    }
}

async fn purge(trash: &ClusterTrash, mut volumes: Vec<&DeletedVolume>) -> Result<(), Failure> {
    // A node erases all its copies of a volume at once.
    volumes.sort_by_key(|volume| (&volume.node, &volume.stored.name));
    volumes.dedup_by_key(|volume| (&volume.node, &volume.stored.name));

    for volume in volumes {
        trash.purge(volume).await?;
        Progress::new().say(&format!("erased {} on {}", volume.stored.name, volume.node));
    }
    Ok(())
}

/// Returns the copies of the volume that `name` means. A claim that has had several volumes is refused, since the
/// newest is often the empty replacement of the one that is missed.
fn select<'a>(listing: &'a TrashListing, name: &str) -> Result<Vec<&'a DeletedVolume>, Failure> {
    let matching: Vec<_> = listing
        .volumes
        .iter()
        .filter(|volume| volume.stored.name == name || volume.claim_name().as_deref() == Some(name))
        .collect();

    let Some(first) = matching.first() else {
        let mut message =
            format!("no node keeps a deleted volume {name}: see `cluster volume list --deleted`");
        for error in &listing.unreachable {
            write!(message, "\nnot searched: {error}")?;
        }
        return Err(message.into());
    };
    if matching.iter().any(|volume| volume.stored.name != first.stored.name) {
        return Err(format!("{name} has had several volumes, so name one:\n{}", table(matching)).into());
    }
    Ok(matching)
}

fn select_one<'a>(listing: &'a TrashListing, name: &str) -> Result<&'a DeletedVolume, Failure> {
    let copies = select(listing, name)?;
    match copies.last() {
        Some(newest) if copies.iter().all(|copy| copy.node == newest.node) => Ok(newest),
        _ => Err(format!("several nodes have {name}, so choose one with --node:\n{}", table(copies)).into()),
    }
}

fn require_all_nodes(listing: &TrashListing) -> Result<(), Failure> {
    if listing.unreachable.is_empty() {
        return Ok(());
    }

    let errors: Vec<_> = listing.unreachable.iter().map(ToString::to_string).collect();
    Err(format!("these nodes may have more deleted volumes:\n  {}", errors.join("\n  ")).into())
}

fn table<'a>(volumes: impl IntoIterator<Item = &'a DeletedVolume>) -> String {
    format_table(
        ["VOLUME", "CLAIM", "NODE", "CAPACITY", "DELETED", "KEPT UNTIL"],
        volumes.into_iter().map(row),
    )
}

fn row(volume: &DeletedVolume) -> [String; 6] {
    const UNKNOWN: &str = "<unknown>";
    let capacity = volume.record.as_ref().map_or(UNKNOWN, |record| &record.capacity.0);

    [
        volume.stored.name.clone(),
        volume.claim_name().unwrap_or_else(|| UNKNOWN.to_owned()),
        volume.node.clone(),
        capacity.to_owned(),
        in_seconds(volume.stored.deleted_at),
        in_seconds(volume.stored.expires_at),
    ]
}

fn in_seconds(time: Timestamp) -> String {
    format!("{time:.0}")
}
