//! Tests that the top-level modules of every crate form layers. Cycles inside one top-level module are allowed.
//!
//! The check reads `crate::` and `super::` paths outside tests, so it does not see method calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Pairs of modules in which the first uses the second.
type Edges = BTreeSet<(String, String)>;

/// The layers that a crate's front page lists, lowest first. Each module may use only earlier ones.
const LAYERS: [(&str, &str); 6] = [
    (
        "examples/cluster/machine",
        "config state host resolve components procedures machine named entry parse internal",
    ),
    ("examples/cluster/programs", "failure output system storage network flags node roles binaries"),
    ("kube-api/cel", "type_system scalars error values program interpreter compiler"),
    (
        "kube-ctrl",
        "error leader config objects metrics runner workloads networking storage nodes devices auth api_machinery \
         manager cloud testing",
    ),
    (
        "kube-netproxy/ingress",
        "config error metrics protocol resources backends forwarding annotations routing server controller internal",
    ),
    (
        "kube-node",
        "seam pod host config state resources storage container node identity api worker agent adapter runtime \
         image internal",
    ),
];

/// The modules that may form a cycle, by crate.
const NATURAL_CYCLES: [(&str, &str); 1] = [
    // A kind's strategy has a converter, which looks up other kinds. All three signatures are public.
    ("kube-api/kinds", "convert kinds lookup"),
];

#[test]
fn modules_of_every_crate_form_only_the_listed_cycles() {
    let manifest = fs::read_to_string(workspace().join("Cargo.toml")).unwrap();
    let members = manifest.split_once("members = [").and_then(|(_, rest)| rest.split_once(']')).unwrap().0;
    let members = members.split('"').skip(1).step_by(2);
    // The fuzz targets include files of other crates by path.
    let libraries =
        members.filter(|path| *path != "examples/dev/fuzz" && source(path).join("lib.rs").exists());

    let cycles = libraries.map(|path| (path, modules_in_cycles(module_edges(path))));
    let found: BTreeMap<_, _> = cycles.filter(|(_, modules)| !modules.is_empty()).collect();
    let listed = NATURAL_CYCLES.map(|(path, modules)| (path, modules.to_owned()));
    assert_eq!(found, listed.into());
}

#[test]
fn modules_use_only_earlier_layers() {
    for (path, layers) in LAYERS {
        let rank = |module: &str| layers.split(' ').position(|layer| layer == module);

        let mut edges = module_edges(path);
        assert!(!edges.is_empty(), "found no imports in {path}");
        edges.retain(|(from, to)| rank(from).zip(rank(to)).is_none_or(|(from, to)| from < to));
        assert!(edges.is_empty(), "these imports (from, to) in {path} break the order `{layers}`: {edges:?}");
    }
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn source(member: &str) -> PathBuf {
    workspace().join(member).join("src")
}

/// Returns the names of the modules that lie on a cycle or between two, sorted and joined by spaces.
fn modules_in_cycles(mut edges: Edges) -> String {
    // An edge of a cycle has both a predecessor and a successor.
    for _ in 0..edges.len() {
        let (importers, imported): (Vec<_>, Vec<_>) = edges.iter().cloned().unzip();
        edges.retain(|(from, to)| imported.contains(from) && importers.contains(to));
    }

    let modules: BTreeSet<_> = edges.into_iter().map(|(from, _)| from).collect();
    Vec::from_iter(modules).join(" ")
}

/// Returns the imports among the top-level modules of a workspace member.
fn module_edges(member: &str) -> Edges {
    let src = source(member);
    let text = fs::read_to_string(src.join("lib.rs")).unwrap();
    let mut imports = Imports::default();
    imports.scan(&src, &[], &tokenize(&text));

    let Imports { owners, uses } = imports;
    let resolved = uses.into_iter().filter_map(|(from, name)| Some((from, owners.get(&name)?.clone())));
    resolved.filter(|(from, to)| from != to && owners.get(to) == Some(to)).collect()
}

#[derive(Default)]
struct Imports {
    /// The top-level module or the crate that each name in the crate root comes from.
    owners: BTreeMap<String, String>,
    /// Pairs of a top-level module and a name in the crate root that it uses.
    uses: Vec<(String, String)>,
}

impl Imports {
    fn scan(&mut self, src: &Path, module: &[&str], mut tokens: &[&str]) {
        while !tokens.is_empty() {
            let mut consumed = 1;
            match (module, tokens) {
                (_, ["#", "[", "cfg", "(", "test", ")", ..]) => consumed = first_item(tokens).len(),
                // A macro's paths are resolved where it is called.
                (_, ["$", "crate", ..]) => consumed = 2,
                (_, ["mod", name, body @ ..]) => {
                    self.scan_child(src, &[module, &[name]].concat(), first_item(body));
                    consumed = first_item(tokens).len();
                }
                ([], ["use", "crate" | "self", "::", owner, tree @ ..] | ["use", owner, tree @ ..]) => {
                    for pair in first_item(tree).windows(2).filter(|pair| matches!(pair[1], "," | "}" | ";"))
                    {
                        self.owners.entry(pair[0].to_owned()).or_insert_with(|| owner.to_string());
                    }
                }
                ([top, ..], ["crate" | "super", "::", ..]) => {
                    let to_root = ["super", "::"].repeat(module.len());
                    let tree = tokens.strip_prefix(&["crate", "::"]).or(tokens.strip_prefix(&to_root[..]));
                    let names = tree.into_iter().flat_map(first_segments);
                    self.uses.extend(names.map(|name| (top.to_string(), name.to_owned())));
                }
                _ => {}
            }
            tokens = &tokens[consumed..];
        }
    }

    fn scan_child(&mut self, src: &Path, module: &[&str], body: &[&str]) {
        self.owners.insert(module[0].to_owned(), module[0].to_owned());
        if body != [";"] {
            // The inline modules of `lib.rs` hold only re-exports.
            if module.len() > 1 {
                self.scan(src, module, body);
            }
            return;
        }

        let path = src.join(module.join("/"));
        let text = fs::read_to_string(path.with_extension("rs"))
            .or_else(|_| fs::read_to_string(path.join("mod.rs")))
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        self.scan(src, module, &tokenize(&text));
    }
}

/// Returns `a` for `a::b`, and `a` and `c` for `{a::b, c}`.
fn first_segments<'a>(tree: &[&'a str]) -> Vec<&'a str> {
    if tree[0] != "{" {
        return vec![tree[0]];
    }

    let mut depth = 0;
    let starts = first_item(tree).windows(2).filter(|pair| {
        depth += nesting(pair[0]);
        depth == 1 && matches!(pair[0], "{" | ",") && pair[1] != "}"
    });
    starts.map(|pair| pair[1]).collect()
}

/// Returns the tokens up to and including the first outermost `;` or `}`.
fn first_item<'a, 'b>(tokens: &'a [&'b str]) -> &'a [&'b str] {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += nesting(token);
        depth <= 0 && matches!(*token, ";" | "}")
    });
    &tokens[..=end.unwrap()]
}

fn nesting(token: &str) -> i32 {
    match token {
        "{" | "(" | "[" => 1,
        "}" | ")" | "]" => -1,
        _ => 0,
    }
}

/// Splits source code into words, literals and punctuation, without comments.
fn tokenize(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while !text.is_empty() {
        let (token, rest) = text.split_at(token_len(text).unwrap_or(text.len()));
        if !token.starts_with("//") && !token.starts_with("/*") {
            tokens.push(token);
        }
        text = rest.trim_start();
    }
    tokens
}

fn token_len(text: &str) -> Option<usize> {
    let through = |start: usize, end: &str| Some(start + text[start..].find(end)? + end.len());
    let word = text.find(|c: char| !c.is_alphanumeric() && c != '_')?;
    let hashes = text[word..].find(|c| c != '#')?;

    match text.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'/', b'*', ..] => through(2, "*/"),
        [b':', b':', ..] => Some(2),
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => Some(3),
        bytes @ [b'"', ..] => {
            let mut end = 1;
            while bytes[end] != b'"' {
                end += if bytes[end] == b'\\' { 2 } else { 1 };
            }
            Some(end + 1)
        }
        bytes if matches!(&text[..word], "r" | "br") && bytes[word + hashes] == b'"' => {
            through(word + hashes + 1, &format!("\"{}", "#".repeat(hashes)))
        }
        _ => Some(word.max(text.chars().next()?.len_utf8())),
    }
}
