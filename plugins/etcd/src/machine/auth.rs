//! Stores etcd's users and roles in one row, and refuses requests that were checked against other ones.
//!
//! Invariant: while authentication is enabled, `State::access` is the log index of the row's last change. An
//! index never repeats, not even after a restore, so it identifies the row's content.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Failure, QueryContext};

use super::{
    IMPORT_CALLS,
    rows::{self, State},
    store::Store,
};
use crate::protocol::{
    Call, NO_END, Refusal, UNCHECKED,
    auth::{
        Accounts, Action, ChangeAccounts, LoadAccounts, LoadedAccounts, NO_SUCH_ROLE, NO_SUCH_USER,
        Permission, ROOT, Role, STALE, User, UserOptions,
    },
};

const ROW: &[u8] = b"a";
const INVALID_CHANGE: &str = "etcdserver: invalid auth management";

const INVALID_ARGUMENT: u32 = 3;
const PERMISSION_DENIED: u32 = 7;
const RESOURCE_EXHAUSTED: u32 = 8;
const FAILED_PRECONDITION: u32 = 9;

#[derive(Message)]
struct Row {
    #[prost(message, required, tag = "1")]
    accounts: Accounts,
    #[prost(bytes = "bytes", tag = "2")]
    secret: Bytes,
}

impl Row {
    fn load(context: &QueryContext<'_>) -> Self {
        let mut row: Row = rows::load(context, ROW).unwrap_or_default();
        row.accounts.revision = row.accounts.revision.max(1);
        row
    }

    fn save(&self, store: &mut Store<'_, '_>) {
        rows::save(store.context, ROW, self);
        store.state.access = if self.accounts.is_enabled { store.context.log_index() } else { 0 };
    }
}

/// Runs before each command and query. The front sends no caller, so one with a caller has bypassed its checks.
pub(super) fn admit(
    context: &QueryContext<'_>,
    state: &State,
    access: u64,
    number: u32,
) -> Result<(), Failure> {
    // These calls change only an empty keyspace, and their last one can enable authentication.
    if IMPORT_CALLS.contains(&number) {
        return Ok(());
    }
    let is_about_accounts = [LoadAccounts::NUMBER, ChangeAccounts::NUMBER].contains(&number);
    if (state.access != 0 || is_about_accounts) && context.caller().is_some() {
        let message = "this request is subject to etcd's users: send it with a client of etcd";
        return Err(Failure::new(PERMISSION_DENIED, message));
    }
    if access == state.access || access == UNCHECKED { Ok(()) } else { Err(invalid(STALE)) }
}

pub(super) fn accounts(context: &QueryContext<'_>) -> Accounts {
    Row::load(context).accounts
}

pub(super) fn load(
    context: &QueryContext<'_>,
    state: &State,
    call: LoadAccounts,
) -> Result<LoadedAccounts, Failure> {
    let mut loaded = LoadedAccounts { access: state.access, ..LoadedAccounts::default() };
    if call.known != Some(state.access) {
        let Row { accounts, secret } = Row::load(context);
        (loaded.accounts, loaded.secret) = (Some(accounts), secret);
    }
    Ok(loaded)
}

/// Takes over the accounts of an etcd.
pub(super) fn replace(store: &mut Store<'_, '_>, mut accounts: Accounts) -> Result<(), Failure> {
    accounts.users.sort_by(|one, other| one.name.cmp(&other.name));
    accounts.roles.sort_by(|one, other| one.name.cmp(&other.name));
    check_size(&accounts)?;
    Row { accounts, secret: Bytes::new() }.save(store);
    Ok(())
}

pub(super) fn change(store: &mut Store<'_, '_>, call: ChangeAccounts) -> Result<(), Failure> {
    let action = Action::try_from(call.action).map_err(|_| Refusal::Malformed)?;
    let mut row = Row::load(store.context);
    let accounts = &mut row.accounts;
    if accounts.is_enabled {
        check_author(accounts, action, &call)?;
    }
    let ChangeAccounts { user, role, secret, permission, .. } = call;
    match action {
        Action::Enable if accounts.is_enabled => return Ok(()),
        Action::Enable => enable(accounts)?,
        Action::Disable | Action::OfferSecret if !accounts.is_enabled => return Ok(()),
        Action::Disable => (accounts.is_enabled, row.secret) = (false, Bytes::new()),
        Action::OfferSecret if !row.secret.is_empty() => return Ok(()),
        Action::OfferSecret => row.secret = secret,
        Action::AddUser => add_user(accounts, user, secret)?,
        Action::DeleteUser => {
            let index = accounts.find_user(&user).map_err(|_| unmet(NO_SUCH_USER))?;
            accounts.users.remove(index);
        }
        Action::ChangePassword => {
            let user = user_mut(accounts, &user)?;
            user.password = if user.takes_password() { secret } else { Bytes::new() };
        }
        Action::GrantRole if user_mut(accounts, &user)?.has_role(&role) => return Ok(()),
        Action::GrantRole => grant_role(accounts, &user, role)?,
        Action::RevokeRole => {
            if !remove(&mut user_mut(accounts, &user)?.roles, |granted| *granted == role) {
                return Err(unmet("etcdserver: role is not granted to the user"));
            }
        }
        Action::AddRole => add_role(accounts, role)?,
        Action::DeleteRole => {
            let index = accounts.find_role(&role).map_err(|_| unmet(NO_SUCH_ROLE))?;
            accounts.roles.remove(index);
            accounts.users.iter_mut().for_each(|user| user.roles.retain(|one| *one != role));
        }
        Action::GrantPermission => grant_permission(accounts, &role, permission)?,
        Action::RevokePermission => {
            let revoked = permission.unwrap_or_default();
            let granted = &mut role_mut(accounts, &role)?.permissions;
            if !remove(granted, |one| has_same_range(one, &revoked)) {
                return Err(unmet("etcdserver: permission is not granted to the role"));
            }
        }
    }
    if !matches!(action, Action::Enable | Action::OfferSecret) {
        accounts.revision = accounts.revision.saturating_add(1);
    }
    check_size(accounts)?;
    row.save(store);
    Ok(())
}

/// The author may have lost its role since the front's check. The user `root` cannot lose it.
fn check_author(accounts: &Accounts, action: Action, call: &ChangeAccounts) -> Result<(), Failure> {
    let author = accounts.user(&call.author);
    if call.author != ROOT && !author.is_some_and(|author| author.has_role(ROOT)) {
        return Err(Failure::new(PERMISSION_DENIED, "etcdserver: permission denied"));
    }
    match (action, call.user.as_str(), call.role.as_str()) {
        (Action::DeleteUser, ROOT, _)
        | (Action::RevokeRole, ROOT, ROOT)
        | (Action::DeleteRole, _, ROOT) => Err(invalid(INVALID_CHANGE)),
        _ => Ok(()),
    }
}

fn check_size(accounts: &Accounts) -> Result<(), Failure> {
    accounts.check_size().map_err(|message| Failure::new(RESOURCE_EXHAUSTED, message))
}

fn enable(accounts: &mut Accounts) -> Result<(), Failure> {
    let root = accounts.user(ROOT).ok_or_else(|| unmet("etcdserver: root user does not exist"))?;
    if !root.has_role(ROOT) {
        return Err(unmet("etcdserver: root user does not have root role"));
    }
    accounts.is_enabled = true;
    Ok(())
}

fn add_user(accounts: &mut Accounts, name: String, password: Bytes) -> Result<(), Failure> {
    if name.is_empty() {
        return Err(invalid("etcdserver: user name is empty"));
    }
    let Err(index) = accounts.find_user(&name) else {
        return Err(unmet("etcdserver: user name already exists"));
    };
    let options = Some(UserOptions { no_password: password.is_empty() });
    accounts.users.insert(index, User { name, password, roles: Vec::new(), options });
    Ok(())
}

fn add_role(accounts: &mut Accounts, name: String) -> Result<(), Failure> {
    if name.is_empty() {
        return Err(invalid("etcdserver: role name is empty"));
    }
    let Err(index) = accounts.find_role(&name) else {
        return Err(unmet("etcdserver: role name already exists"));
    };
    accounts.roles.insert(index, Role { name, permissions: Vec::new() });
    Ok(())
}

/// The role `root` can be granted without having been added.
fn grant_role(accounts: &mut Accounts, user: &str, role: String) -> Result<(), Failure> {
    if role != ROOT && accounts.role(&role).is_none() {
        return Err(unmet(NO_SUCH_ROLE));
    }
    let roles = &mut user_mut(accounts, user)?.roles;
    roles.insert(roles.partition_point(|other| *other < role), role);
    Ok(())
}

fn grant_permission(
    accounts: &mut Accounts,
    role: &str,
    permission: Option<Permission>,
) -> Result<(), Failure> {
    let new = permission.ok_or_else(|| invalid("etcdserver: permission not given"))?;
    let has_keys = new.range_end.is_empty() || new.range_end == NO_END || new.key < new.range_end;
    if new.key.is_empty() || !has_keys {
        return Err(invalid(INVALID_CHANGE));
    }
    let granted = &mut role_mut(accounts, role)?.permissions;
    let is_same = |old: &Permission| has_same_range(old, &new);
    let index = granted.iter().position(|old| is_same(old) || old.key > new.key);
    remove(granted, is_same);
    granted.insert(index.unwrap_or(granted.len()), new);
    Ok(())
}

fn has_same_range(one: &Permission, other: &Permission) -> bool {
    one.key == other.key && one.range_end == other.range_end
}

/// Says whether an item matched.
fn remove<T>(items: &mut Vec<T>, matches: impl Fn(&T) -> bool) -> bool {
    let before = items.len();
    items.retain(|item| !matches(item));
    items.len() < before
}

fn user_mut<'a>(accounts: &'a mut Accounts, name: &str) -> Result<&'a mut User, Failure> {
    let index = accounts.find_user(name).map_err(|_| unmet(NO_SUCH_USER))?;
    Ok(&mut accounts.users[index])
}

fn role_mut<'a>(accounts: &'a mut Accounts, name: &str) -> Result<&'a mut Role, Failure> {
    let index = accounts.find_role(name).map_err(|_| unmet(NO_SUCH_ROLE))?;
    Ok(&mut accounts.roles[index])
}

fn invalid(message: &'static str) -> Failure {
    Failure::new(INVALID_ARGUMENT, message)
}

fn unmet(message: &'static str) -> Failure {
    Failure::new(FAILED_PRECONDITION, message)
}
