//! The list of commands in `cluster --help`.

/// The commands by task, each with one line. A command's own help has its full description.
const GROUPS: [(&str, &[(&str, &str)]); 6] = [
    (
        "Named clusters, for development and CI",
        &[
            ("create", "Create a cluster of real nodes on this host, without root"),
            ("list", "List the clusters, or the nodes and addresses of one"),
            ("stop", "Stop a cluster or a node"),
            ("start", "Start a cluster or a node"),
            ("delete", "Delete a cluster with its volumes"),
            ("enter", "Run a shell or a command in a node"),
            ("node", "Add or remove a node"),
            ("cache", "List or prune the shared image layers"),
            ("kind", "Run kind's commands"),
        ],
    ),
    (
        "Working with workloads",
        &[
            ("image", "Load, list or remove images"),
            ("check", "Validate manifests without a cluster"),
            ("why", "Explain why an object is not healthy"),
            ("console", "Serve a web UI"),
            ("plan", "Simulate scheduling and drains"),
            ("explore", "Test an operator with injected faults"),
            ("envtest", "Install the binaries for controller-runtime's envtest"),
        ],
    ),
    (
        "Installing machines",
        &[
            ("doctor", "Check this host, and say how to fix it"),
            ("config", "Validate or show the configuration"),
            ("prepare", "Write the files for an unattended install"),
            ("service", "Run as a systemd service"),
            ("token", "Manage bootstrap tokens"),
            ("join", "Join this machine to a cluster"),
            ("leave", "Remove this machine from its cluster"),
            ("uninstall", "Remove the cluster and its data from this machine"),
        ],
    ),
    (
        "Operating a cluster",
        &[
            ("status", "Show each machine, and its faults"),
            ("kubeconfig", "Create kubeconfigs for other users"),
            ("certificate", "Check and rotate certificates"),
            ("encryption", "Encrypt Secrets at rest"),
            ("rollout", "Follow or abort a change of settings"),
            ("upgrade", "Restart each machine into a new binary"),
            ("raise-version", "Serve a newer Kubernetes version"),
        ],
    ),
    (
        "Backup and recovery",
        &[
            ("backup", "Back up the store, the PKI and the settings"),
            ("restore", "Replace this machine's data with a backup"),
            ("recover", "Go on alone after a loss of etcd quorum"),
            ("adopt", "Follow a cluster that has replaced this machine's"),
            ("volume", "List volumes, or move them to another node"),
        ],
    ),
    (
        "Other",
        &[
            ("runtime", "Serve the container runtime over CRI"),
            ("csi-driver", "Run a CSI driver for local volumes"),
            ("completion", "Print a shell completion script"),
        ],
    ),
];

/// Returns clap's template for the help of the root command.
pub(super) fn help_template() -> String {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (task, commands) in GROUPS {
        template.push_str(&format!("{task}:\n"));
        for (name, summary) in commands {
            template.push_str(&format!("  {name:<15}{summary}\n"));
        }
        template.push('\n');
    }

    template.push_str("Options:\n{options}");
    template
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;

    #[test]
    fn help_lists_every_command() {
        let root = crate::cli::cluster::Command::command();
        let listed = GROUPS.iter().flat_map(|(_, commands)| *commands).map(|(name, _)| *name);
        assert_eq!(
            BTreeSet::from_iter(listed),
            root.get_subcommands().map(clap::Command::get_name).collect()
        );
    }
}
