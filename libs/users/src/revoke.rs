//! Takes rights from a user, and refuses a revocation that would leave access in place.

use std::collections::BTreeSet;

use crate::{DEFAULT_KEYSPACE, Grants, Role, Roles, User};

impl User {
    /// This user without the roles, certificate names and home of `less`. `name` is for the message.
    ///
    /// # Errors
    /// If the user lacks one of them, which may be a typing error, or a wider role covers one.
    pub fn without(&self, name: &str, less: &User) -> Result<User, String> {
        let mut left = self.clone();
        let missing = left.remove(less);
        let covering =
            |(wider, alone): (String, User)| Some((wider, Roles::of(&alone).still_allowed(less)?));
        let is_covered = Roles::of(&left).still_allowed(less).is_some();
        if is_covered && let Some((wider, access)) = left.each_role().into_iter().find_map(covering)
        {
            return Err(format!(
                "nothing was revoked, because {name} could still {access} through the wider role \
                 {wider}: revoke that one too"
            ));
        }
        missing.map_or(Ok(left), |right| {
            Err(format!(
                "nothing was revoked, because {name} does not have {right}: `user list` shows its \
                 roles and their keyspaces"
            ))
        })
    }

    /// Each role's name, and a user who has only that role.
    fn each_role(&self) -> Vec<(String, User)> {
        let nothing = User::default;
        let everywhere = [
            ("admin", self.admin, User { admin: true, ..nothing() }),
            ("backup", self.backup, User { backup: true, ..nothing() }),
            ("monitor", self.monitor, User { monitor: true, ..nothing() }),
        ];
        let held = everywhere.into_iter().filter(|(_, is_held, _)| *is_held);
        let mut all = Vec::from_iter(held.map(|(role, _, user)| (role.to_owned(), user)));
        let default =
            Grants { read: self.read.clone(), write: self.write.clone(), ..Grants::default() };
        let named = self.keyspaces.iter().map(|(name, grants)| (name.as_str(), grants));
        for (keyspace, grants) in named.chain([(DEFAULT_KEYSPACE, &default)]) {
            all.extend(grants.each_role().map(|(role, alone)| {
                let keyspaces = [(keyspace.to_owned(), alone)].into();
                (format!("{role} in {keyspace}"), User { keyspaces, ..nothing() })
            }));
        }
        all
    }

    /// Returns the first of the rights that the user did not have.
    fn remove(&mut self, less: &User) -> Option<String> {
        let mut missing = vec![
            remove("read", &mut self.read, &less.read),
            remove("write", &mut self.write, &less.write),
            remove("certificate", &mut self.certificates, &less.certificates),
            clear("monitor", &mut self.monitor, less.monitor),
            clear("backup", &mut self.backup, less.backup),
            clear("admin", &mut self.admin, less.admin),
        ];
        if let Some(home) = &less.home {
            let was_home = self.home.take_if(|own| own == home).is_some();
            missing.push((!was_home).then(|| format!("the home {home:?}")));
        }
        for (keyspace, less) in &less.keyspaces {
            let held = self.keyspaces.entry(keyspace.clone()).or_default();
            let rights = [
                remove("read", &mut held.read, &less.read),
                remove("write", &mut held.write, &less.write),
                clear("backup", &mut held.backup, less.backup),
                clear("admin", &mut held.admin, less.admin),
            ];
            missing.extend(rights.map(|right| Some(format!("{} in {keyspace}", right?))));
        }
        self.keyspaces.retain(|_, grants| *grants != Grants::default());
        missing.into_iter().flatten().next()
    }
}

impl Grants {
    fn each_role(&self) -> impl Iterator<Item = (String, Grants)> {
        let nothing = Grants::default;
        let admin = self.admin.then(|| ("admin".to_owned(), Grants { admin: true, ..nothing() }));
        let backup =
            self.backup.then(|| ("backup".to_owned(), Grants { backup: true, ..nothing() }));
        let write = self.write.iter().map(move |prefix| {
            (format!("write {prefix:?}"), Grants { write: [prefix.clone()].into(), ..nothing() })
        });
        let read = self.read.iter().map(move |prefix| {
            (format!("read {prefix:?}"), Grants { read: [prefix.clone()].into(), ..nothing() })
        });
        admin.into_iter().chain(backup).chain(write).chain(read)
    }
}

impl Roles {
    /// The first of a user's roles that these cover.
    fn still_allowed(&self, less: &User) -> Option<String> {
        let everywhere = [(Role::Monitor, less.monitor), (Role::Backup, less.backup)];
        let mut everywhere = everywhere.into_iter().filter(|(_, is_revoked)| *is_revoked);
        if let Some((role, _)) = everywhere.find(|(role, _)| self.allow_everywhere(*role)) {
            return Some(format!("act as {role}"));
        }
        let (read, write) = (less.read.clone(), less.write.clone());
        let default = Grants { read, write, ..Grants::default() };
        let named = less.keyspaces.iter().map(|(name, grants)| (name.as_str(), grants));
        named.chain([(DEFAULT_KEYSPACE, &default)]).find_map(|(keyspace, grants)| {
            let allows = |role, key: &str| self.allow(keyspace, role, key.as_bytes());
            let whole = [(Role::Backup, grants.backup), (Role::Admin, grants.admin)];
            let whole =
                whole.into_iter().find(|(role, is_revoked)| *is_revoked && allows(*role, ""));
            let prefix = |role, prefixes: &BTreeSet<String>| {
                let prefix = prefixes.iter().find(|prefix| allows(role, prefix))?;
                Some(format!("{role} {prefix:?}"))
            };
            (whole.map(|(role, _)| format!("act as {role} of {keyspace}")))
                .or_else(|| prefix(Role::Read, &grants.read))
                .or_else(|| prefix(Role::Write, &grants.write))
        })
    }
}

fn remove(kind: &str, held: &mut BTreeSet<String>, revoked: &BTreeSet<String>) -> Option<String> {
    let missing = revoked.difference(held).next().map(|item| format!("{kind} {item:?}"));
    held.retain(|item| !revoked.contains(item));
    missing
}

fn clear(role: &str, held: &mut bool, is_revoked: bool) -> Option<String> {
    (is_revoked && !std::mem::take(held)).then(|| role.to_owned())
}
