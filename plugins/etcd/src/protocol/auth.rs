//! etcd's users and roles. The plugin stores them, and the front checks each request against a copy.
//!
//! [`User`] and [`Role`] are encoded as in etcd's database.

use prost::{Enumeration, Message, bytes::Bytes};

use super::Call;

/// The role that permits everything, and the user who must have it.
pub const ROOT: &str = "root";
/// The most bytes of a keyspace's encoded [`Accounts`].
pub const MAX_ACCOUNTS_BYTES: usize = 2 << 20;
/// The most users, roles, granted roles and permissions together. One command has to handle all with the default fuel.
pub const MAX_ACCOUNTS_ITEMS: usize = 16_000;
/// The refusal of a request that was checked against an outdated copy. It had no effect.
pub const STALE: &str = "etcdserver: revision of auth store is old";
/// The refusal of an unknown user's name.
pub const NO_SUCH_USER: &str = "etcdserver: user name not found";
/// The refusal of an unknown role's name.
pub const NO_SUCH_ROLE: &str = "etcdserver: role name not found";

/// The users and roles of a keyspace, each sorted by name.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Accounts {
    #[prost(bool, tag = "1")]
    pub is_enabled: bool,
    /// etcd's auth revision, which begins at 1.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    #[prost(message, repeated, tag = "3")]
    pub users: Vec<User>,
    #[prost(message, repeated, tag = "4")]
    pub roles: Vec<Role>,
}

impl Accounts {
    /// The user of this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.find_user(name).ok().map(|index| &self.users[index])
    }

    /// The role of this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.find_role(name).ok().map(|index| &self.roles[index])
    }

    /// Checks that a keyspace can hold them.
    ///
    /// # Errors
    /// A message with their size and the bounds.
    pub fn check_size(&self) -> Result<(), String> {
        let of_users = self.users.iter().map(|user| 1 + user.roles.len());
        let items: usize =
            of_users.chain(self.roles.iter().map(|role| 1 + role.permissions.len())).sum();
        let bytes = self.encoded_len();
        if items <= MAX_ACCOUNTS_ITEMS && bytes <= MAX_ACCOUNTS_BYTES {
            return Ok(());
        }
        Err(format!(
            "{items} users, roles and grants in {bytes} bytes are too many for a keyspace, which \
             takes {MAX_ACCOUNTS_ITEMS} in at most {MAX_ACCOUNTS_BYTES} bytes: delete some"
        ))
    }

    pub(crate) fn find_user(&self, name: &str) -> Result<usize, usize> {
        self.users.binary_search_by(|user| user.name.as_str().cmp(name))
    }

    pub(crate) fn find_role(&self, name: &str) -> Result<usize, usize> {
        self.roles.binary_search_by(|role| role.name.as_str().cmp(name))
    }
}

/// A user of one keyspace.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct User {
    #[prost(string, tag = "1")]
    pub name: String,
    /// A bcrypt hash, or empty.
    #[prost(bytes = "bytes", tag = "2")]
    pub password: Bytes,
    /// Sorted.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub options: Option<UserOptions>,
}

impl User {
    /// Whether the role is granted to the user.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|granted| granted == role)
    }

    /// False for a user that was added without a password, and can never have one.
    pub fn takes_password(&self) -> bool {
        !self.options.is_some_and(|options| options.no_password)
    }
}

/// The options that a user was added with.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct UserOptions {
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

/// A named set of permissions.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Role {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Sorted by key.
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// Access to a key or a range.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Permission {
    /// 0 to read, 1 to write, 2 for both.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
}

impl Permission {
    /// A permission with these fields.
    pub fn new(kind: i32, key: Bytes, range_end: Bytes) -> Self {
        Permission { kind, key, range_end }
    }
}

/// A query for the accounts.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct LoadAccounts {
    /// The [`access`](LoadedAccounts::access) of the caller's copy.
    #[prost(uint64, optional, tag = "1")]
    pub known: Option<u64>,
}

/// The answer to [`LoadAccounts`].
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct LoadedAccounts {
    /// The number that requests must carry. It is 0 while authentication is disabled, and else never repeats.
    #[prost(uint64, tag = "1")]
    pub access: u64,
    /// None if `access` is the known one.
    #[prost(message, optional, tag = "2")]
    pub accounts: Option<Accounts>,
    /// The key that signs tokens; empty before the first login.
    #[prost(bytes = "bytes", tag = "3")]
    pub secret: Bytes,
}

impl Call for LoadAccounts {
    const NUMBER: u32 = 30;
    type Answer = LoadedAccounts;
}

/// A command that changes the accounts. Its action says which other fields count.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct ChangeAccounts {
    #[prost(enumeration = "Action", tag = "1")]
    pub action: i32,
    /// The acting user, who needs the role [`ROOT`] while authentication is enabled.
    #[prost(string, tag = "2")]
    pub author: String,
    #[prost(string, tag = "3")]
    pub user: String,
    #[prost(string, tag = "4")]
    pub role: String,
    /// A password's hash, or the key that signs tokens.
    #[prost(bytes = "bytes", tag = "5")]
    pub secret: Bytes,
    #[prost(message, optional, tag = "6")]
    pub permission: Option<Permission>,
}

impl Call for ChangeAccounts {
    const NUMBER: u32 = 31;
    type Answer = ();
}

/// The kinds of [`ChangeAccounts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[non_exhaustive]
pub enum Action {
    Enable = 1,
    /// Also discards the key that signs tokens.
    Disable = 2,
    /// Sets the key that signs tokens, unless there is one.
    OfferSecret = 3,
    /// Without a `secret`, the user takes no password.
    AddUser = 4,
    DeleteUser = 5,
    ChangePassword = 6,
    GrantRole = 7,
    RevokeRole = 8,
    AddRole = 9,
    DeleteRole = 10,
    GrantPermission = 11,
    RevokePermission = 12,
}
