//! Checks the rules for the workspace's crates that cargo does not.

use std::path::PathBuf;
use std::process::Command;

use regex::Regex;
use serde::Deserialize;

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    description: String,
    manifest_path: PathBuf,
    /// Empty if the package is not published.
    publish: Option<Vec<String>>,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    path: Option<PathBuf>,
    /// `None` for a normal dependency.
    kind: Option<String>,
}

impl Package {
    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.manifest_path.with_file_name(file)).unwrap()
    }
}

fn metadata() -> Metadata {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    serde_json::from_slice(&Command::new(env!("CARGO")).args(arguments).output().unwrap().stdout).unwrap()
}

fn published_libraries() -> Vec<Package> {
    let mut packages = metadata().packages;
    packages.retain(|it| it.publish.is_none() && it.manifest_path.with_file_name("src/lib.rs").exists());
    assert!(!packages.is_empty());
    packages
}

#[test]
fn store_crates_depend_on_no_other_role() {
    let Metadata { workspace_root, packages } = metadata();
    let store = workspace_root.join("kube-store");

    for package in packages.iter().filter(|package| package.manifest_path.starts_with(&store)) {
        for Dependency { name, path, kind } in &package.dependencies {
            let is_allowed = kind.is_some() || path.as_ref().is_none_or(|path| path.starts_with(&store));
            assert!(is_allowed, "{} depends on {name}", package.name);
        }
    }
}

#[test]
fn internal_crates_say_so_on_their_front_page() {
    for package in published_libraries() {
        let front_page_says_so = package.read("src/lib.rs").starts_with("//! Internal crate");
        assert_eq!(front_page_says_so, package.description.starts_with("Internal"), "{}", package.name);
    }
}

#[test]
fn readmes_of_libraries_work_away_from_the_repository() {
    let relative_link = Regex::new(r"\]\([^):#\s][^):\s]*\)").unwrap();

    for package in published_libraries() {
        let readme = package.read("README.md");
        assert_eq!(relative_link.find(&readme), None, "{}", package.name);
        if !package.description.starts_with("Internal") {
            let install = Regex::new(&format!(r"cargo add .*{}\s", package.name)).unwrap();
            assert!(install.is_match(&readme), "the README of {} does not add it", package.name);
        }
    }
}
