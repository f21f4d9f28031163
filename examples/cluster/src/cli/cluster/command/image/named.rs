//! `cluster image --cluster`, which acts on all nodes of a named cluster.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_machine::named::{NamedCluster, NamedNode};
use kube_cluster_programs::node_role::images::archive::ImageArchive;
use kube_cluster_programs::node_role::images::protocol::ImageRequest;
use kube_cluster_programs::node_role::images::queue;
use kube_cluster_programs::stdio;

use super::node::NodeConnection;
use super::{ImageAction, output, print_images, refuse_terminal};

pub(super) fn run(action: &ImageAction, cluster: &NamedCluster) -> Result<(), Failure> {
    match action {
        ImageAction::Load { files } => {
            for file in files {
                load_into(cluster, cluster.nodes(), file)?;
            }
        }
        ImageAction::List => {
            for node in cluster.nodes() {
                list(&node)?;
            }
        }
        ImageAction::Remove { images } => {
            for image in images {
                remove(cluster, image)?;
            }
        }
    }
    Ok(())
}

/// Loads the images of `source` into some nodes of a cluster. A stopped node loads them at its next start.
pub(in super::super) fn load_into(
    cluster: &NamedCluster,
    mut nodes: Vec<NamedNode>,
    source: &Path,
) -> Result<(), Failure> {
    refuse_terminal(source)?;
    let archive = ImageArchive::open(source, cluster.dir())?;

    // Running nodes come first, so that an archive that they reject is not queued.
    nodes.sort_by_cached_key(|node| !node.is_running());

    for node in &nodes {
        load_or_queue(node, &archive).map_err(|error| format!("{}: {error}", node.name()))?;
    }
    Ok(())
}

fn load_or_queue(node: &NamedNode, archive: &ImageArchive) -> Result<(), Failure> {
    let data_dir = node.data_dir();
    if let Some(connection) = NodeConnection::open(&data_dir)? {
        return load(node, connection, archive);
    }

    let queued_file = queue::push(&data_dir, archive.reader()?, &archive.origin)?;

    // A node that has started meanwhile may have read its queue already.
    if let Some(connection) = NodeConnection::open(&data_dir)? {
        // The node may also have taken the file, so it need not exist.
        let _ = std::fs::remove_file(queued_file);
        return load(node, connection, archive);
    }

    let origin = archive.origin.display();
    stdio::print_line(format!("{}: stopped, and loads {origin} at its next start", node.name()));
    Ok(())
}

fn load(node: &NamedNode, connection: NodeConnection, archive: &ImageArchive) -> Result<(), Failure> {
    let images = connection.load(archive)?;
    print_images(&format!("{}: loaded", node.name()), &images);
    Ok(())
}

fn list(node: &NamedNode) -> Result<(), Failure> {
    let table = match NodeConnection::open(&node.data_dir())? {
        Some(connection) => output::format_table(&connection.request(&ImageRequest::List)?),
        None => "stopped\n".to_owned(),
    };

    stdio::print_line(format!("{}:\n{table}", node.name()));
    Ok(())
}

/// Removes an image from the nodes that have it.
fn remove(cluster: &NamedCluster, image: &str) -> Result<(), Failure> {
    // All nodes are connected first, so that a stopped one fails the command before it has removed anything.
    let mut connections = Vec::new();
    for node in cluster.nodes() {
        let Some(connection) = NodeConnection::open(&node.data_dir())? else {
            return Err(
                format!("{} is stopped, and would keep the image: start it first", node.name()).into()
            );
        };
        connections.push((node, connection));
    }

    let request = ImageRequest::RemoveIfPresent(image.to_owned());
    let mut is_found = false;
    for (node, connection) in connections {
        let removed = connection.request(&request).map_err(|error| format!("{}: {error}", node.name()))?;
        print_images(&format!("{}: removed", node.name()), &removed);
        is_found |= !removed.is_empty();
    }

    if !is_found {
        return Err(format!("no such image: {image}").into());
    }
    Ok(())
}
