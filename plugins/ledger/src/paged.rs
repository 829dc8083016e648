//! Adds `audit_page` to [`Ledger`], whose [`Query`] is exhaustive and so cannot grow.

use raft_kv_sdk::{Context, Failure, Json, Migrate, Migration, QueryContext, TypedMachine};
use serde::{Deserialize, Serialize};

use crate::machine::{Ledger, audit_page};
use crate::protocol::{Answer, AuditPage, Command, Query, Reply};

// An untagged wrapper of `Query` would lose serde's error messages.
#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum AnyQuery {
    Balance { account: String },
    Transfer { id: String },
    Audit,
    AuditPage { after: Option<String> },
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum AnyAnswer {
    Basic(Answer),
    Page(AuditPage),
}

pub(crate) struct PagedLedger;

impl TypedMachine for PagedLedger {
    type Format = Json;
    type Command = Command;
    type Reply = Reply;
    type Query = AnyQuery;
    type Answer = AnyAnswer;

    fn apply(context: &Context<'_>, command: Command) -> Result<Reply, Failure> {
        Ledger::apply(context, command)
    }

    fn query(context: &QueryContext<'_>, query: AnyQuery) -> Result<AnyAnswer, Failure> {
        let query = match query {
            AnyQuery::Balance { account } => Query::Balance { account },
            AnyQuery::Transfer { id } => Query::Transfer { id },
            AnyQuery::Audit => Query::Audit,
            AnyQuery::AuditPage { after } => {
                return audit_page(context, after.as_deref()).map(AnyAnswer::Page);
            }
        };
        Ledger::query(context, query).map(AnyAnswer::Basic)
    }
}

impl Migrate for PagedLedger {
    fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure> {
        Ledger::migrate(context, migration)
    }
}
