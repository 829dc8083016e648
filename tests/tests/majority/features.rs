//! The columns that an application uses.

use std::time::Duration;

use etcd_client::PutOptions;
use futures::{FutureExt, future::LocalBoxFuture};
use raft_kv_client::{AtomicOutcome, LockOptions, Objects, RaftKVClient};
use serde_json::json;

use crate::{
    report::{Outcome, PATIENCE, require, same, until},
    site::{BYSTANDER, NODES, Site},
};

/// A full row holds a lock for longer, so that it lives on renewals.
const LOCK_TTL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub enum Feature {
    Put,
    Get,
    Scan,
    Transaction,
    Message,
    OutsideCall,
    Timer,
    Workflow,
    Watch,
    LiveQuery,
    Lock,
    Etcd,
}

pub const FEATURES: [Feature; 12] = {
    use Feature::*;
    [
        Put,
        Get,
        Scan,
        Transaction,
        Message,
        OutsideCall,
        Timer,
        Workflow,
        Watch,
        LiveQuery,
        Lock,
        Etcd,
    ]
};

pub type Check<'a> = LocalBoxFuture<'a, Outcome>;

#[derive(Clone, Copy)]
pub struct Cell<'a> {
    pub site: &'a Site,
    pub feature: Feature,
    /// The node that gets the requests.
    pub through: usize,
    /// The node that led the shard before the fault.
    pub led: usize,
    pub round: usize,
}

impl<'a> Cell<'a> {
    /// Writes what the check reads, and opens its streams. The fault may begin between the two.
    pub async fn prepare(self) -> Outcome<Check<'a>> {
        Ok(match self.feature {
            Feature::Put => self.put().boxed_local(),
            Feature::Get => self.get().await?,
            Feature::Scan => self.scan().await?,
            Feature::Transaction => self.transaction().boxed_local(),
            Feature::Message => self.message().boxed_local(),
            Feature::OutsideCall => self.outside_call().boxed_local(),
            Feature::Timer => self.timer().boxed_local(),
            Feature::Workflow => self.workflow().boxed_local(),
            Feature::Watch => self.watch().await?,
            Feature::LiveQuery => self.live_query().await?,
            Feature::Lock => self.lock().await?,
            Feature::Etcd => self.etcd().await?,
        })
    }

    fn client(self) -> &'a RaftKVClient {
        &self.site.clients[self.through]
    }

    fn bystander(self) -> &'a RaftKVClient {
        &self.site.clients[BYSTANDER]
    }

    /// No other cell uses it.
    fn prefix(self) -> String {
        format!("{:?}-{}-{}-{}-", self.feature, self.round, self.through, self.led)
    }

    fn key(self, keyspace: &str) -> String {
        self.site.key(keyspace, self.led, &self.prefix())
    }

    fn show(self) -> (Objects, String) {
        (self.client().keyspace("seats").objects(), self.key("seats"))
    }

    fn order(self) -> (Objects, String) {
        let (objects, key) = self.show();
        (objects.of_type("Order"), key)
    }

    async fn put(self) -> Outcome {
        self.client().put(self.key("default"), "put").await?;
        same(self.bystander().get(self.key("default")).await?.unwrap_or_default(), "put")
    }

    async fn get(self) -> Outcome<Check<'a>> {
        let key = self.key("default");
        self.bystander().put(key.clone(), "got").await?;
        Ok(Box::pin(async move { same(self.client().get(key).await?.unwrap_or_default(), "got") }))
    }

    async fn scan(self) -> Outcome<Check<'a>> {
        self.bystander().put(self.key("default"), "listed").await?;
        Ok(Box::pin(async move {
            let pairs = self.client().scan(self.prefix()).collect().await?;
            same(Vec::from_iter(pairs.into_iter().map(|pair| pair.key)), [self.key("default")])
        }))
    }

    /// Over this shard and the next. Its locks have to go, too.
    async fn transaction(self) -> Outcome {
        let next = self.site.key("default", (self.led + 1) % NODES.len(), &self.prefix());
        let both = self.client().atomic().increment(self.key("default"), 1);
        let outcome = both.increment(next.clone(), 1).send().await?;
        require(!matches!(outcome, AtomicOutcome::Failed { .. }), format!("{outcome:?}"))?;
        for key in [self.key("default"), next] {
            same(self.bystander().increment(key, 1).await?, 2)?;
        }
        Ok(())
    }

    /// From this shard to those of both other nodes.
    async fn message(self) -> Outcome {
        let (sender, text) =
            (self.client().keyspace(format!("postman{}", self.led)), self.prefix());
        for to in NODES.into_iter().filter(|to| *to != self.led).map(|to| format!("postman{to}")) {
            same(sender.apply(to.clone(), format!(">10+{text}")).await?, "0")?;
            until(async || {
                let inbox = self.client().keyspace(&to).query("t", "?").await?;
                let count = str::from_utf8(&inbox)?.matches(&text).count();
                require(count == 1, format!("it arrived {count} times at {to}"))
            })
            .await?;
        }
        Ok(())
    }

    async fn outside_call(self) -> Outcome {
        let (orders, key) = self.order();
        orders.call(&key, "place", "{}").await?;
        until(async || {
            let notes = String::from_utf8(orders.query(&key, "history", "{}").await?.into())?;
            require(notes.matches("charged").count() == 1, format!("not one callback: {notes}"))
        })
        .await?;
        let body = json!(key).to_string().into_bytes();
        require(self.site.payments.requests().iter().any(|call| call.body == body), "no request")
    }

    async fn hold_seat(self, seat: &str, seconds: u32) -> Outcome {
        let (shows, key) = self.show();
        let arguments = json!({"seat": seat, "who": "ada", "seconds": seconds});
        shows.call(&key, "hold", &arguments.to_string()).await?;
        Ok(())
    }

    /// One timer fires, and a later one does not.
    async fn timer(self) -> Outcome {
        let (shows, key) = self.show();
        tokio::try_join!(self.hold_seat("soon", 1), self.hold_seat("late", 1800))?;
        until(async || same(shows.query(&key, "taken", "{}").await?, r#"["late"]"#)).await
    }

    /// The run makes a call and goes on to a long sleep, from which a cancellation wakes it.
    async fn workflow(self) -> Outcome {
        let (orders, key) = self.order();
        orders.call(&key, "place", "{}").await?;
        until(async || {
            let run = orders.run(&key, "checkout").await?.json;
            require(run.contains("sleep"), format!("it is not at its second step: {run}"))
        })
        .await?;
        let (ended, ()) = tokio::try_join!(
            orders.await_run(&key, "checkout", PATIENCE),
            orders.cancel_run(&key, "checkout", false)
        )?;
        same(ended.status, "cancelled")
    }

    async fn watch(self) -> Outcome<Check<'a>> {
        let mut watch = self.client().watch_key(self.key("default")).await?;
        Ok(Box::pin(async move {
            for value in ["first", "second"] {
                self.bystander().put(self.key("default"), value).await?;
                let events = watch.next().await?;
                same(Vec::from_iter(events.into_iter().map(|event| event.value)), [value])?;
            }
            Ok(())
        }))
    }

    async fn live_query(self) -> Outcome<Check<'a>> {
        let (shows, key) = self.show();
        let mut results = shows.subscribe(&key, "taken", "{}").await?;
        same(results.next().await?, "[]")?;
        Ok(Box::pin(async move {
            self.hold_seat("A7", 1800).await?;
            same(results.next().await?, r#"["A7"]"#)
        }))
    }

    /// The holder keeps the lock, and then hands it to a rival.
    async fn lock(self) -> Outcome<Check<'a>> {
        let (locks, name) = (self.client().keyspace("locks"), self.key("locks"));
        let held = locks.lock_with(&name, LockOptions::default().ttl(LOCK_TTL)).await?;
        Ok(Box::pin(async move {
            let token = held.token();
            let lease = locks.election(&name).leader().await?;
            same((lease.map(|lease| lease.token), held.is_held()), (Some(token), true))?;
            let (next, ()) = tokio::try_join!(locks.lock(&name), held.release())?;
            require(next.token() > token, "the token did not rise")?;
            Ok(next.release().await?)
        }))
    }

    /// A lease, a put, a get and a watch. This client does not retry by itself.
    async fn etcd(self) -> Outcome<Check<'a>> {
        let (address, key) =
            (self.site.etcd_ports[self.through][self.led].address(), self.prefix());
        let mut etcd = etcd_client::Client::connect([address.to_string()], None).await?;
        let lease = until(async || Ok(etcd.lease_grant(600, None).await?)).await?.id();
        let mut events = etcd.watch(&*key, None).await?;
        require(events.message().await?.is_some_and(|first| first.created()), "no watch")?;
        Ok(Box::pin(async move {
            let leased = Some(PutOptions::new().with_lease(lease));
            until(async || Ok(etcd.put(&*key, "put", leased.clone()).await?)).await?;
            let got = until(async || Ok(etcd.get(&*key, None).await?)).await?;
            same(got.kvs().first().ok_or("no value")?.value_str()?, "put")?;
            let seen = events.message().await?.ok_or("the watch has ended")?;
            let pair = seen.events().first().and_then(|event| event.kv());
            same(pair.ok_or(format!("no event: {seen:?}"))?.value_str()?, "put")
        }))
    }
}
