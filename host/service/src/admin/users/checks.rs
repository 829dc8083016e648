//! The proposer's rules for changes of users. Meta's own rules let a command change nothing, so that its log
//! can hold one twice.

use raft_kv_topology::meta::{EditUser, RevokeToken, UserCommand};

use super::{Result, Trial};
use crate::ServiceError;

/// Refuses a revocation that misses its target.
pub(super) fn revocation(trial: Trial) -> Result<Trial> {
    match &trial.command {
        UserCommand::Revoke(EditUser { name, roles }) => {
            let user = trial.before.get(name).expect("the trial has found the user");
            let left = user.revocable().without(name, &roles.to_file_user());
            left.map_err(|why| ServiceError::invalid("roles", "roles that the user has", &why))?;
        }
        UserCommand::RevokeToken(RevokeToken { name, id: Some(id) })
            if trial.before == trial.after =>
        {
            let name = format!("{id} of user {name}");
            return Err(ServiceError::NotFound { what: "token".to_owned(), name });
        }
        _ => {}
    }
    Ok(trial)
}

/// Gives a rotation without a lifetime that of the user's newest token.
pub(super) fn with_lifetime(mut trial: Trial) -> Result<Trial> {
    if let UserCommand::Rotate(rotate) = &mut trial.command
        && rotate.valid_for_ms == 0
    {
        rotate.valid_for_ms = trial.before.token_lifetime_ms(&rotate.name).ok_or_else(|| {
            let message = format!(
                "the last token of user {} is gone, so the new one cannot keep its lifetime: give --expires a \
                 duration or never (in the API, `valid_for_ms` or `never_expires`)",
                rotate.name
            );
            ServiceError::invalid("valid_for_ms", "above 0, or 0 with never_expires", &message)
        })?;
    }
    Ok(trial)
}
