use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::authority::{Authority, generate_key};
use super::certificate::blocks;
use super::{AUTHORITY, Certificate, PkiError, files};

/// The rotation in progress, in the PKI directory.
const FILE: &str = "rotation.json";

/// New keys for CAs and for service accounts, which replace the old ones in three steps with an overlap.
///
/// Each file holds a list whose first entry signs and of which all are trusted. [`Rotation::trust`] appends the new entries,
/// [`Rotation::switch`] moves them to the front, and [`Rotation::finish`] drops the old ones. Every machine that shares the keys has
/// to take one step before any takes the next. A step that was interrupted can be repeated. Before the second step, [`Rotation::abort`]
/// undoes the first.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotation {
    /// The new PEM block of each file, by its path below the PKI directory.
    files: BTreeMap<String, String>,
}

/// The last step of a [`Rotation`] that a directory has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RotationStep {
    /// Both keys are trusted, and the old one signs.
    Trusted,
    /// Both keys are trusted, and the new one signs.
    Switched,
}

/// Where a new entry is in its file, in the order of the steps.
#[derive(PartialEq, PartialOrd)]
enum Place {
    Absent,
    Trusted,
    Signing,
    Alone,
}

impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.files.keys()).finish()
    }
}

impl Rotation {
    /// Adds a new service account key.
    ///
    /// # Errors
    /// [`PkiError::Sign`] if the system has no randomness.
    pub fn with_service_account_key(mut self) -> Result<Self, PkiError> {
        self.files.insert("sa.key".into(), generate_key("service-accounts")?);
        Ok(self)
    }

    /// Adds a new CA for the [`Pki`](super::Pki) in the subdirectory `folder`; `""` is the directory itself.
    ///
    /// # Errors
    /// [`PkiError::Sign`] if the system has no randomness.
    pub fn with_ca(mut self, folder: &str, now: Timestamp) -> Result<Self, PkiError> {
        // A verifier that finds issuers by name must not take one for the other.
        let (name, key) = (format!("{AUTHORITY}@{}", now.as_second()), generate_key(AUTHORITY)?);
        let path = |file| Path::new(folder).join(file).display().to_string();
        self.files.insert(path("ca.crt"), Authority::over(&key, &name, now)?.cert_pem().to_owned());
        self.files.insert(path("ca.key"), key);
        Ok(self)
    }

    /// How far the rotation in `dir` is; `None` if there is none.
    ///
    /// # Errors
    /// [`PkiError`], naming the file.
    pub fn step(dir: &Path) -> Result<Option<RotationStep>, PkiError> {
        let Some(rotation) = Self::read(dir)? else { return Ok(None) };
        for (file, new) in &rotation.files {
            if entries(&dir.join(file))?.first() != Some(new) {
                return Ok(Some(RotationStep::Trusted));
            }
        }
        Ok(Some(RotationStep::Switched))
    }

    /// The step that was interrupted in `dir`, and has to be repeated. An interrupted [`abort`](Self::abort) looks like an interrupted
    /// first step.
    ///
    /// # Errors
    /// [`PkiError`], naming the file.
    pub fn interrupted(dir: &Path) -> Result<Option<RotationStep>, PkiError> {
        let Some(rotation) = Self::read(dir)? else { return Ok(None) };
        let places = rotation.places(dir)?;
        Ok(match places.contains(&Place::Signing) {
            true => places.iter().any(|place| *place < Place::Signing).then_some(RotationStep::Switched),
            false => places.contains(&Place::Absent).then_some(RotationStep::Trusted),
        })
    }

    /// Checks that [`trust`](Self::trust) would accept these keys, and changes nothing.
    ///
    /// # Errors
    /// As `trust`.
    pub fn validate(&self, dir: &Path) -> Result<(), PkiError> {
        if Self::read(dir)?.is_some_and(|other| other != *self) {
            return Err(refusal(&dir.join(FILE), "holds another rotation: finish or abort that first"));
        }
        self.files.iter().try_for_each(|(file, new)| check(dir, file, new))
    }

    /// The first step: `dir` trusts the new keys beside the old ones.
    ///
    /// # Errors
    /// [`PkiError::Rotation`] if another rotation is in progress, or a CA is not [managed](Certificate::is_managed).
    pub fn trust(&self, dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        self.validate(dir)?;
        files::write_secret(&dir.join(FILE), &serde_json::json!(self).to_string())?;
        self.edit(dir, |list, new| list.extend((!list.contains(new)).then(|| new.clone())))
    }

    /// The second step: the new keys sign. [`Pki`](super::Pki) issues its certificates again when they are next asked for.
    ///
    /// # Errors
    /// [`PkiError::Rotation`] before the first step.
    pub fn switch(dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        Self::in_progress(dir)?.edit(dir, |list, new| {
            list.retain(|entry| entry != new);
            list.insert(0, new.clone());
        })
    }

    /// The last step: the old keys are deleted, and nothing that they signed is trusted any more.
    ///
    /// # Errors
    /// [`PkiError::Rotation`] before the second step.
    pub fn finish(dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        let rotation = Self::in_progress(dir)?;
        if Self::step(dir)? != Some(RotationStep::Switched) {
            return Err(refusal(&dir.join(FILE), "holds keys that do not sign yet: switch to them first"));
        }
        rotation.edit(dir, |list, _| list.truncate(1))?;
        files::remove(&dir.join(FILE))
    }

    /// Undoes the first step: the new keys are deleted. No other machine that shares the keys may have taken the second step.
    ///
    /// # Errors
    /// [`PkiError::Rotation`] before the first step, and once the second has begun.
    pub fn abort(dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        let rotation = Self::in_progress(dir)?;
        if rotation.places(dir)?.contains(&Place::Signing) {
            return Err(refusal(&dir.join(FILE), "holds keys that sign already: finish the rotation"));
        }
        rotation.edit(dir, |list, new| {
            if list.len() > 1 {
                list.retain(|entry| entry != new);
            }
        })?;
        files::remove(&dir.join(FILE))
    }

    fn places(&self, dir: &Path) -> Result<Vec<Place>, PkiError> {
        let place = |(file, new): (&String, &String)| {
            let list = entries(&dir.join(file))?;
            Ok(match list.iter().position(|entry| entry == new) {
                None => Place::Absent,
                Some(0) if list.len() == 1 => Place::Alone,
                Some(0) => Place::Signing,
                Some(_) => Place::Trusted,
            })
        };
        self.files.iter().map(place).collect()
    }

    fn read(dir: &Path) -> Result<Option<Self>, PkiError> {
        let path = dir.join(FILE);
        let parsed = files::read(&path)?.map(|text| serde_json::from_str(&text)).transpose();
        parsed.map_err(|_| PkiError::Malformed { path, wanted: "a key rotation" })
    }

    fn in_progress(dir: &Path) -> Result<Self, PkiError> {
        Self::read(dir)?.ok_or_else(|| refusal(dir, "has no rotation in progress: trust new keys first"))
    }

    fn edit(&self, dir: &Path, change: impl Fn(&mut Vec<String>, &String)) -> Result<(), PkiError> {
        // A `Pki` of a subdirectory locks only that, and must not see a certificate beside another one's key.
        let folders = self.files.keys().filter_map(|file| file.strip_suffix("/ca.key"));
        let _locks = folders.map(|folder| files::lock(&dir.join(folder))).collect::<Result<Vec<_>, _>>()?;
        for (file, new) in &self.files {
            let (path, write) = (
                dir.join(file),
                if file.ends_with(".crt") { files::write_public } else { files::write_secret },
            );
            let mut list = entries(&path)?;
            change(&mut list, new);
            write(&path, &list.concat())?;
        }
        Ok(())
    }
}

fn check(dir: &Path, file: &str, new: &str) -> Result<(), PkiError> {
    let path = dir.join(file);
    let is_below = Path::new(file).components().all(|part| matches!(part, Component::Normal(_)));
    if !is_below || blocks(new) != [new] {
        return Err(refusal(&path, "is no file of a PKI, or its new entry is damaged"));
    }
    let is_managed = |pem: &String| Certificate::parse(pem).is_some_and(|ca| ca.is_managed());
    match entries(&path)?.iter().all(is_managed) || !file.ends_with(".crt") {
        true => Ok(()),
        false => Err(refusal(&path, "holds a CA that was not issued here, which is never replaced")),
    }
}

fn entries(path: &Path) -> Result<Vec<String>, PkiError> {
    files::read(path)?.map(|text| blocks(&text)).ok_or_else(|| refusal(path, "does not exist"))
}

fn refusal(path: &Path, why: &'static str) -> PkiError {
    PkiError::Rotation { path: path.to_owned(), why }
}
