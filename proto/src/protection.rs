//! The rule by which a restore keeps its data protected. The client applies it before it changes anything, and
//! the nodes apply it to each step.

use crate::v1::Confirmation;

/// The check of clients that a backup's cluster had, and that each node of the target needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// Client certificates, or else users.
    Credentials,
    /// Users. Certificates alone would make each of their holders an admin.
    Users,
}

impl Protection {
    /// The stricter of the needs that a manifest or a request states.
    pub fn of(needs_users: bool, needs_credentials: bool) -> Option<Self> {
        needs_users.then_some(Self::Users).or(needs_credentials.then_some(Self::Credentials))
    }

    /// Why a restore is refused while a node does not answer, if one does not.
    pub fn doubt(self, nodes: &Confirmation) -> Option<String> {
        let silent = nodes.unconfirmed.first()?;
        Some(format!(
            "the backup is of a cluster that checks {}, and node {} does not confirm that it checks \
             any ({}): start or remove it, or run `auth on`",
            self.checked(),
            silent.node_id,
            silent.reason
        ))
    }

    /// Why a node is too open for the backup, if one is.
    pub fn gap(self, nodes: &Confirmation) -> Option<String> {
        let has_ca = |node| nodes.requiring_certificates.contains(node);
        let node = nodes.open.iter().find(|node| self == Self::Users || !has_ca(node))?;
        let remedy = match self {
            Self::Credentials => "first give it --tls-client-ca, or turn authentication on",
            Self::Users => "turn authentication on first",
        };
        Some(format!(
            "the backup is of a cluster that checks {}, and node {node} would serve its data to \
             anyone{}: {remedy}",
            self.checked(),
            if has_ca(node) { " with a certificate" } else { "" }
        ))
    }

    fn checked(self) -> &'static str {
        match self {
            Self::Credentials => "client certificates",
            Self::Users => "users",
        }
    }
}
