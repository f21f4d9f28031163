//! The names and formats of the files that this and earlier releases write to a data directory. A file that is
//! missing here counts as the user's, unless it is inside a directory that the record lists as created.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;

pub(super) const RECORD_FILE: &str = "data-dir.json";
pub(super) const LOCK_FILE: &str = "lock";
/// The number of bytes that are read to recognize a file.
const MAX_READ_BYTES: u64 = 64 << 10;

/// The files of which any one proves that a release has used the directory.
pub(super) const IDENTIFYING_FILES: [&str; 4] =
    ["control-plane.json", "images.json", "joined.json", "state.json"];
/// The directories that a user may fill before the first start.
pub(super) const PREPARABLE_DIRS: [&str; 7] =
    ["addons", "backups", "images", "kubelet", "manifests", "pki", "volumes"];
/// The directories that are deleted whole if the cluster has created them. The others invite a user's files.
pub(super) const PRIVATE_DIRS: [&str; 8] =
    ["etcd", "kubelet", "layers", "network", "pki", "rocksdb", "sandboxes", "store"];

/// The paths that a user, an editor or the file system may have put into a dedicated directory.
pub(super) const PREPARED: &str = concat!(
    r"[.#]*(?i-u:(config|registries)\.ya?ml).*|[^/]*\.kubeconfig|(addons|kubelet|manifests|pki)/.*",
    r"|(images|backups)/.*\.(tar|tgz|tar\.\w+|oci|age|db)"
);
/// The names that any directory may hold.
pub(super) const IGNORED: &str = r"lost\+found|\.(snapshots?|zfs|keep|gitkeep)";
/// The names of files that flags and configuration files usually refer to.
pub(super) const CONFIGURATION: &str = r"kubeconfig|[^/]*\.(ya?ml|json|conf|env|crt|key|pem|pub)";
/// The names that this and upstream's kubelet use in their root directory.
pub(super) const KUBELET: &str = concat!(
    r"\w+_(manager|pods)_state|checkpoints|device-plugins|image-pulls|image_manager|owners|plugins(_registry)?",
    r"|pod-resources|pods-api|(pod-cidrs|resource_managers)\.json"
);
pub(super) const STORE: &str = r"[0-9a-f]{8}\.log|kube-store\.(head|reserve|spare\.[0-9]+)|lock|next|REMOVED";
pub(super) const ROCKSDB: &str =
    r"[0-9]{6,}\.(log|sst|blob|dbtmp)|CURRENT|IDENTITY|LOCK|LOG(\.old\.[0-9]+)?|(MANIFEST|OPTIONS)-[0-9]+";
pub(super) const POD_UID: &str = "[0-9a-f-]{32,36}";

const SOCKETS: [&str; 3] = ["cri.sock", "health.sock", "images.sock"];
const KUBECONFIG: &str = ".*client-certificate.*";
const SANDBOX_ID: &str = "[0-9a-f]{64}";
const PKI: &str = concat!(
    "(admin|apiserver(-etcd-client|-kubelet-client)?|ca|controller-manager|front-proxy-client",
    r"|ingress|kube-proxy|kubelet(-client)?|sa|scheduler|server)\.(crt|key|pub)",
    r"|(encryption-keys|prepared-keys|recoveries|rotation)\.json|encryption\.yaml|\.[a-z-]+\.(crt|key)\.new"
);
/// The generated EncryptionConfiguration. The order of its fields depends on the build's features.
const ENCRYPTION_CONFIGURATION: &str = concat!(
    r#"\{"apiVersion":"[^"]+","kind":"EncryptionConfiguration","resources":\[\{("resources":\["secrets"\]|"providers":"#,
    r#"|"identity":|"secretbox":\{"keys":|"name":"key-[0-9]+","secret":"[^"]+"|[\[\]{},])*"#
);

/// The content of a file that matters only by its existence.
const EMPTY: &str = "";
const ANY_CONTENT: &str = ".*";
/// A pattern that matches no name, because no name is empty.
const NO_NAMES: &str = "";
/// The path of the data directory, relative to itself.
pub(super) const ROOT: &str = "";

/// The top-level files.
const FILES: &[KnownFile] = &[
    KnownFile { name: LOCK_FILE, content: EMPTY },
    KnownFile { name: RECORD_FILE, content: r#".*"dataDirId".*"# },
    KnownFile { name: "addons.json", content: r#"\{\}|.*"path":\s*"/api.*"# },
    KnownFile { name: "admin.kubeconfig", content: KUBECONFIG },
    KnownFile { name: "config.yaml.from-backup", content: ANY_CONTENT },
    KnownFile { name: "control-plane.json", content: r#".*"address".*"sponsor".*"# },
    KnownFile { name: "control-plane.wish", content: ANY_CONTENT },
    KnownFile { name: "controller-manager.kubeconfig", content: KUBECONFIG },
    KnownFile { name: "former-join.json", content: r#".*"securePort".*"# },
    KnownFile {
        name: "images.json",
        content: r#"\{\s*"images":\s*\[(\],\s*"sources"|\s*\{\s*"id":\s*"sha256:.*"layers").*"#,
    },
    KnownFile { name: "joined.json", content: r#".*"nodeName".*"serviceCidr".*"# },
    KnownFile { name: "kube-proxy.disabled", content: EMPTY },
    KnownFile { name: "kube-proxy.kubeconfig", content: KUBECONFIG },
    KnownFile { name: "kubelet.kubeconfig", content: KUBECONFIG },
    KnownFile { name: "maintenance.json", content: r#".*"tlsSan".*"# },
    KnownFile { name: "node.json", content: r#"\{\s*"name":\s*"[^"]*"\s*\}"# },
    KnownFile { name: "pod-cidrs", content: r"[0-9a-f.:/,\s]*" },
    KnownFile { name: "ranges.json", content: r#".*"loadBalancers".*"# },
    KnownFile { name: "rollout.json", content: r#".*"earlierFaults".*"# },
    KnownFile { name: "scheduler.kubeconfig", content: KUBECONFIG },
    KnownFile { name: "settings.json", content: r#".*"clusterCidr".*"# },
    KnownFile { name: "state.json", content: r#".*"format".*"hasStore".*"# },
    KnownFile { name: "version", content: r"(stored )?1\.[0-9]{2}" },
    KnownFile { name: "volumes.json", content: r#".*"localStoragePaths".*"# },
];

/// The directories, including nested ones.
const DIRS: &[KnownDir] = &[
    KnownDir { path: ROOT, generated: r"\.(partial|restore)-[[:alnum:]]{6}|\..+\.kept-until" },
    KnownDir { path: "addons", generated: NO_NAMES },
    KnownDir {
        path: "backups",
        generated: concat!(
            r"(manual|scheduled|upgrade|recovery)-.+-[0-9]{8}T[0-9]{6}Z\.tar\.gz(\.age)?",
            r"|\.partial-[[:alnum:]]{6}"
        ),
    },
    KnownDir {
        path: "backups/namespaces",
        generated: r"[a-z0-9-]+-[0-9]{8}T[0-9]{6}Z-[[:alnum:]]*\.tar\.gz(\.age)?|\.partial-[[:alnum:]]{6}",
    },
    KnownDir { path: "damaged", generated: r"[0-9a-f]{64}\.[a-z]+\.json" },
    KnownDir { path: "downloads", generated: "sha[0-9]{3}-[0-9a-f]{64,128}(-[0-9]+)?" },
    KnownDir { path: "etcd", generated: r"etcd\.sock" },
    KnownDir { path: "images", generated: NO_NAMES },
    KnownDir { path: "kubelet", generated: KUBELET },
    KnownDir { path: "kubelet/pki", generated: r"kubelet-(client|server)-.*" },
    KnownDir { path: "kubelet/pods", generated: POD_UID },
    KnownDir { path: "layers", generated: "[0-9a-f]{24}" },
    KnownDir { path: "logs", generated: "[a-z0-9-]+_[a-z0-9.-]+_[0-9a-f-]{32,36}" },
    KnownDir {
        path: "manifests",
        generated: r"(etcd(-alone)?|kube-(apiserver|controller-manager|scheduler))(-commented)?\.yaml(\.old)?",
    },
    KnownDir { path: "network", generated: r"cni(\.sock)?|(cni|cni-plugin|host|wireguard)\.json" },
    KnownDir { path: "network/leases", generated: "[0-9.]+|[0-9a-f]*:[0-9a-f:]+" },
    KnownDir { path: "pki", generated: PKI },
    KnownDir { path: "pki/etcd", generated: PKI },
    KnownDir { path: "pki/front-proxy", generated: PKI },
    KnownDir { path: "records", generated: r"[0-9a-f]{24}\.json" },
    KnownDir { path: "rocksdb", generated: ROCKSDB },
    KnownDir { path: "rootless", generated: r"holder\.json|resolv\.conf|netns" },
    KnownDir { path: "run", generated: NO_NAMES },
    KnownDir { path: "run/netns", generated: SANDBOX_ID },
    KnownDir { path: "sandboxes", generated: SANDBOX_ID },
    KnownDir { path: "store", generated: STORE },
    KnownDir { path: "tmp", generated: "(build|garbage|import|layer)-[0-9a-f]{32}" },
    KnownDir { path: "volumes", generated: r"\.?pvc-[0-9a-f-]{36}|\.kube-trash" },
];

/// The directories to which `cluster restore` and `cluster leave` move entries, a user's files among them.
static SET_ASIDE: LazyLock<Regex> =
    LazyLock::new(|| compile("(replaced-[0-9]{8}T[0-9]{6}Z|left)-[[:alnum:]]{6}"));

/// A top-level file that the cluster writes.
struct KnownFile {
    name: &'static str,
    /// The pattern for the file's start, which tells it from a user's file of the same name.
    content: &'static str,
}

/// A directory that the cluster uses.
struct KnownDir {
    /// The path relative to the data directory.
    path: &'static str,
    /// The pattern for the names that the cluster generates in it.
    generated: &'static str,
}

/// Compiles one of this module's patterns, to match a whole text.
pub(super) fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("^(?s:{pattern})$")).expect("the layout's patterns are valid")
}

/// Returns the pattern for the generated names in the directory `relative`, if the cluster uses that.
pub(super) fn dir_pattern(relative: &str) -> Option<&'static str> {
    DIRS.iter().find(|dir| dir.path == relative).map(|dir| dir.generated)
}

/// Whether the cluster writes a top-level file or socket of this name.
pub(super) fn is_file_name(name: &str) -> bool {
    SOCKETS.contains(&name) || FILES.iter().any(|file| file.name == name)
}

/// Returns the name of the file of which `name` is a temporary or a quarantined version, or else `name`.
pub(super) fn original_name(name: &str) -> &str {
    let temporary = name.strip_circumfix('.', ".tmp");
    let quarantined = name.split_once(".damaged").map(|(original, _)| original);
    temporary.or(quarantined).unwrap_or(name)
}

/// Whether the top-level entry `name` has the content that the cluster gives it.
pub(super) fn has_own_format(dir: &Path, name: &str) -> bool {
    let path = dir.join(name);
    if let Some(file) = FILES.iter().find(|file| file.name == name) {
        return has_content(&path, file.content);
    }
    if SOCKETS.contains(&name) {
        return path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket());
    }

    // A temporary or quarantined file may be incomplete, so only its name can be checked.
    is_file_name(original_name(name))
}

/// Whether the entry `relative` has a name that the cluster generates, but a user's content. A manifest or an
/// EncryptionConfiguration that cannot be read counts as the user's.
pub(super) fn has_foreign_content(root: &Path, relative: &str) -> bool {
    let path = root.join(relative);
    let original = original_path(relative);
    let (dir, name) = original.rsplit_once('/').unwrap_or((ROOT, original));

    match dir {
        "manifests" => !is_generated_manifest(&path),
        "pki" if name == "encryption.yaml" => !has_content(&path, ENCRYPTION_CONFIGURATION),
        ROOT | "backups" | "backups/namespaces" => path.is_dir() && !is_staging_dir(&path),
        _ => false,
    }
}

fn has_content(path: &Path, pattern: &str) -> bool {
    read_start(path).is_some_and(|text| compile(pattern).is_match(&text))
}

/// Whether a static pod manifest has the annotation with the ID of the build that generated it.
fn is_generated_manifest(path: &Path) -> bool {
    read_start(path).is_some_and(|text| text.contains("cluster.local/program"))
}

fn is_staging_dir(dir: &Path) -> bool {
    read_start(&dir.join(".staging")).is_some_and(|marker| marker.starts_with("kube-cluster"))
}

/// Whether `name` is a top-level directory with entries that were set aside. It is laid out like a data directory.
pub(super) fn is_set_aside_dir(root: &Path, name: &str) -> bool {
    let path = root.join(name);
    if !SET_ASIDE.is_match(name) || !path.symlink_metadata().is_ok_and(|dir| dir.is_dir()) {
        return false;
    }
    if name.starts_with("replaced-") {
        return true;
    }

    // Without a timestamp, the name proves little: a user's directory can be called `left-photos`.
    path.join("pki/ca.crt").exists() || path.join("store/lock").exists()
}

/// Returns the path that an entry had before it was set aside, or else `path`.
pub(super) fn original_path(path: &str) -> &str {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    if SET_ASIDE.is_match(first) { rest } else { path }
}

/// Whether `name` is a volume that the node has recorded in an empty `..NAME`, or its record or temporary version.
pub(super) fn is_recorded_volume(volumes: &Path, name: &str) -> bool {
    let record = volumes.join(format!("..{}", name.trim_start_matches('.')));
    record.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() == 0)
}

/// Whether the kubeconfig `name` is for the CA in this directory.
pub(super) fn is_own_kubeconfig(root: &Path, name: &str) -> bool {
    let Some(ca) = read_start(&root.join("pki/ca.crt")) else { return false };
    let Some(kubeconfig) = read_start(&root.join(name)) else { return false };
    !ca.is_empty() && kubeconfig.contains(&STANDARD.encode(ca))
}

/// Returns the start of a regular file.
pub(super) fn read_start(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_READ_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy_owned(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_layout_patterns_compile_and_spare_ordinary_names() {
        for dir in DIRS {
            assert!(!compile(dir.generated).is_match("notes.txt"), "{}", dir.path);
        }
        for file in FILES {
            compile(file.content);
        }
    }
}
