//! Round-trip tests against upstream's test data, which is not in this repository. `KUBERNETES_API_TESTDATA`
//! must point to a directory with the `testdata/HEAD` of `k8s.io/api` for each version, named `v1.35`,
//! `v1.36` and `v1.37`.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::Level;
use crate::decode::{MediaType, decode};
use crate::schema::{FieldValidation, SchemaRef, builtin};

/// Returns the schema for a fixture such as `rbac.authorization.k8s.io.v1.Role.json`, or `None` if the given
/// Kubernetes version no longer has that API version.
fn definition(level: Level, file: &Path) -> Option<SchemaRef> {
    let words = Vec::from_iter(file.file_stem()?.to_str()?.split('.'));
    let [package, .., version, kind] = words[..] else { return None };
    let package = if package == "internal" { "apiserverinternal" } else { package };
    builtin(level, &format!("io.k8s.api.{package}.{version}.{kind}"))
}

/// Checks that every format decodes to the JSON fixture, and that encoding it yields the protobuf fixture.
fn check(definition: &SchemaRef, file: &Path) -> Result<(), String> {
    let bytes = |extension| std::fs::read(file.with_extension(extension)).unwrap();
    let expected: Value = serde_json::from_slice(&bytes("json")).unwrap();
    let written = serde_saphyr::to_string(&expected).unwrap().into_bytes();
    let json = MediaType::Json;
    let yaml = MediaType::Yaml;
    let protobuf = MediaType::Protobuf;
    for (media, body) in
        [(json, bytes("json")), (yaml, bytes("yaml")), (yaml, written), (protobuf, bytes("pb"))]
    {
        let mut read = decode(&body, media).map_err(|error| error.to_string())?.value;
        definition.check(&mut read, &[], FieldValidation::Strict).map_err(|error| error.to_string())?;
        let read = format!("{read:#}");
        let expected = format!("{expected:#}");
        if let Some(lines) = read.lines().zip(expected.lines()).find(|(one, other)| one != other) {
            return Err(format!("{media:?}: {lines:?}"));
        }
    }
    if super::encode(&expected) == Some(bytes("pb")) { Ok(()) } else { Err("other bytes are written".into()) }
}

#[test]
#[ignore = "needs KUBERNETES_API_TESTDATA"]
#[expect(clippy::print_stdout, reason = "the counts show how many objects have a schema")]
fn upstream_fixtures_round_trip_in_all_encodings() {
    let root = PathBuf::from(std::env::var_os("KUBERNETES_API_TESTDATA").unwrap());
    let mut failures = Vec::new();
    for &level in Level::ALL {
        let files =
            std::fs::read_dir(root.join(format!("v{level}"))).unwrap().map(|entry| entry.unwrap().path());
        let files = Vec::from_iter(files.filter(|file| file.extension().is_some_and(|it| it == "json")));
        let known = Vec::from_iter(files.iter().filter_map(|file| Some((definition(level, file)?, file))));
        println!("{level}: {} of {} objects have a schema", known.len(), files.len());
        assert!(!known.is_empty());
        for (definition, file) in known {
            failures
                .extend(check(&definition, file).err().map(|error| format!("{}: {error}", file.display())));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
