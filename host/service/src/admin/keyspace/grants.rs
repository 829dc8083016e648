//! Grants, by the names of their keyspaces and endpoints.

use prost::Message;
use raft_kv_proto::v1::{GrantRequest, GrantsResponse};
use raft_kv_topology::meta::{Grantee, MetaState, SetGrant};

use super::{KeyspaceFront, check_name};
use crate::{ServiceError, endpoints::Endpoint, meta_client::AdminCall};

impl KeyspaceFront {
    /// Adds or removes a grant, and returns those that the keyspace has now. A removal waits for the nodes.
    ///
    /// # Errors
    /// If a keyspace does not serve, a name is invalid, a limit is reached, or there is no such grant to remove.
    pub async fn set_grant(
        &self,
        request: &GrantRequest,
        is_granted: bool,
    ) -> Result<GrantsResponse, ServiceError> {
        let name = if is_granted { "grant" } else { "revoke" };
        let call = AdminCall::new(&self.meta_client, name, &[&request.encode_to_vec()]);
        let checked = async {
            check_name(&request.keyspace)?;
            self.confirm_keyspaces().await?;
            let copy = self.meta.copy().clone();
            let source = copy.keyspace_named(&request.keyspace)?.keyspace.id;
            let to = grantee_of(&copy, request)?;
            if !is_granted && !copy.grants().allow(source, &to) {
                let GrantRequest { keyspace, to, endpoint, .. } = request;
                let name = format!("of keyspace {keyspace} for {to}{endpoint}");
                return Err(ServiceError::NotFound { what: "grant".to_owned(), name });
            }
            Ok(SetGrant::new(source, to, is_granted).to_bytes())
        };
        let checked = checked.await.map(|command| (command, ()));
        let (version, ()) = call.commit_encoded(checked, !is_granted).await?;
        // A retry succeeds even if the keyspace was deleted since.
        let mut grants = self.known_grants(&request.keyspace).unwrap_or_default();
        if !is_granted {
            grants.confirmation = Some(self.confirmations.confirm_access(version).await);
        }
        Ok(grants)
    }

    /// The destinations that a keyspace may reach.
    ///
    /// # Errors
    /// If there is no such keyspace.
    pub async fn grants(&self, keyspace: &str) -> Result<GrantsResponse, ServiceError> {
        check_name(keyspace)?;
        self.meta_client.catch_up_briefly().await;
        self.known_grants(keyspace)
    }

    fn known_grants(&self, keyspace: &str) -> Result<GrantsResponse, ServiceError> {
        let copy = self.meta.copy().clone();
        let mut names = GrantsResponse::default();
        for to in copy.grants().of(copy.keyspace_named(keyspace)?.keyspace.id) {
            match to {
                Grantee::Keyspace(id) => {
                    names.keyspaces.extend(copy.keyspace(*id).map(|to| to.name))
                }
                Grantee::Endpoint(name) => names.endpoints.push(name.clone()),
                _ => {}
            }
        }
        names.keyspaces.sort();
        Ok(names)
    }
}

fn grantee_of(copy: &MetaState, request: &GrantRequest) -> Result<Grantee, ServiceError> {
    let GrantRequest { to, endpoint, .. } = request;
    if to.is_empty() == endpoint.is_empty() {
        let message = "a grant names either a keyspace (`to`) or an endpoint";
        return Err(ServiceError::invalid("to", "one destination", message));
    }
    if endpoint.is_empty() {
        check_name(to)?;
        return Ok(Grantee::Keyspace(copy.keyspace_named(to)?.keyspace.id));
    }
    Endpoint::check_name(endpoint)
        .map_err(|message| ServiceError::invalid("endpoint", "an endpoint's name", &message))?;
    Ok(Grantee::Endpoint(endpoint.clone()))
}
