//! Identifies the domains of a host by UUID, which stays the same when a domain is renamed, reboots or migrates. A
//! domain that was started without a UUID in its configuration is identified by its name.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::notes::RunDir;
use crate::row::{Row, away, incoming};

/// How this host recognises a domain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// The domain's name in the cluster, which is part of its lock's name.
    pub name: String,
    uuid: Option<String>,
    /// The UUIDs of all domains of this host, so that a match by name does not hit one of the others.
    all: Identities,
    /// Match by UUID only, because another domain may have taken the name meanwhile.
    uuid_only: bool,
}

/// The UUID of each domain of this host, by the domain's name. They come from the stored configurations in [`RunDir`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identities(Arc<BTreeMap<String, String>>);

impl Identities {
    /// # Errors
    /// The folder of the notes cannot be read. A damaged note must not keep another domain from being found.
    pub fn read(run: &RunDir) -> anyhow::Result<Self> {
        let mut uuids = BTreeMap::new();
        for name in run.domains()? {
            if let Ok(Some(domain)) = run.read(&name)
                && let Some(uuid) = domain.uuid()
            {
                uuids.insert(name, uuid);
            }
        }
        Ok(Self(Arc::new(uuids)))
    }

    #[must_use]
    pub fn of(&self, name: &str) -> Identity {
        Identity { name: name.into(), uuid: self.0.get(name).cloned(), all: self.clone(), uuid_only: false }
    }
}

impl Identity {
    /// Reads what this host's notes say of the domain `name`.
    ///
    /// # Errors
    /// The notes cannot be read.
    pub fn of(run: &RunDir, name: &str) -> anyhow::Result<Self> {
        Ok(Identities::read(run)?.of(name))
    }

    /// Returns this identity with its UUID replaced by `uuid`, if that is given.
    #[must_use]
    pub fn with(self, uuid: Option<String>) -> Self {
        Self { uuid: uuid.or(self.uuid), ..self }
    }

    /// Returns an identity that matches by UUID only, if the domain has a UUID. Use this before an automatic action,
    /// such as a cleanup, which must not hit another domain that somebody has started by hand under the same name.
    #[must_use]
    pub fn by_uuid(self) -> Self {
        Self { uuid_only: self.uuid.is_some(), ..self }
    }

    /// Returns an identity that matches only the UUID in this row of `xl list`.
    #[must_use]
    pub fn seen_as(&self, row: &Row) -> Self {
        Self { uuid: Some(row.uuid.clone()), uuid_only: true, ..self.clone() }
    }

    #[must_use]
    pub fn has_uuid(&self) -> bool {
        self.uuid.is_some()
    }

    /// Whether an earlier run of the domain has left a zombie, see [`Row::is_zombie`].
    #[must_use]
    pub fn has_zombie(&self, rows: &[Row]) -> bool {
        rows.iter().any(|row| row.is_zombie() && Some(&row.uuid) == self.uuid.as_ref())
    }

    /// Finds the domain's rows in xl's table by UUID. If none matches, finds them by name, but skips rows with the UUID
    /// of another domain of this host. Zombies are left out.
    #[must_use]
    pub fn among(&self, rows: &[Row]) -> Vec<Row> {
        // Domain 0 is the host itself.
        let guests = || rows.iter().filter(|row| row.id != 0 && !row.is_zombie());
        let own: Vec<_> = guests().filter(|row| Some(&row.uuid) == self.uuid.as_ref()).cloned().collect();
        if self.uuid_only || !own.is_empty() {
            return own;
        }
        let names = [self.name.clone(), incoming(&self.name), away(&self.name)];
        let is_another = |row: &Row| self.all.0.iter().any(|(name, uuid)| *name != self.name && *uuid == row.uuid);
        guests().filter(|row| names.contains(&row.name) && !is_another(row)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, uuid: &str) -> Row {
        let name = name.into();
        let uuid = uuid.into();
        let state = "-b----".into();
        Row { name, id: 1, memory: 64, vcpus: 1, state, time: 0.0, uuid }
    }

    #[test]
    fn a_domain_is_found_under_any_name_and_never_taken_for_another() {
        let run = tempfile::tempdir().unwrap();
        let run = RunDir::at(run.path().into()).unwrap();
        for (name, uuid) in [("web", "uuid='11111111-1111-1111-1111-11111111111A'\n"), ("db", "")] {
            run.write(name, &format!("name='{name}'\nkernel='/k'\n{uuid}")).unwrap();
        }
        let web = row("www", "11111111-1111-1111-1111-11111111111a");
        let named = |rows: &[Row], name: &str| -> Vec<String> {
            Identity::of(&run, name).unwrap().among(rows).into_iter().map(|row| row.name).collect()
        };
        assert_eq!(named(&[web.clone(), row("web", "2")], "web"), ["www"]);
        // Somebody has started another domain by hand from web's file.
        assert_eq!(named(&[row("web", "2")], "web"), ["web"]);
        assert!(Identity::of(&run, "web").unwrap().by_uuid().among(&[row("web", "2")]).is_empty());
        assert_eq!(Identity::of(&run, "db").unwrap().by_uuid().among(&[row("db", "3")]).len(), 1);
        // db has no UUID in its note. Below, web has been renamed to db.
        assert_eq!(named(&[row("db", "3"), row("db--migratedaway", "3")], "db"), ["db", "db--migratedaway"]);
        let swapped = Row { name: "db".into(), ..web.clone() };
        assert!(named(&[swapped], "db").is_empty());
        let gone = Identity::of(&run, "web").unwrap().seen_as(&web);
        assert!(gone.among(&[row("web", "2")]).is_empty());
    }
}
