//! A backup of a past moment has the digests that a cut had at that moment, while nodes crash, shards split, merge
//! and move, and transactions, messages and migrations run.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts at least (6 unless set). `RAFTKV_TEST_SEED` makes the choices.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use raft_kv_backup::{Error, MAX_PAUSE, Manifest};
use raft_kv_client::{Admin, Error as ClientError, NewKeyspace, RaftKVClient};
use raft_kv_proto::{
    message,
    rows::MAIL_MARK,
    v1::{ReadShardRequest, ShardContent},
};
use raft_kv_tests::{
    Pace,
    chaos::{self, BRIEFLY, ENDS_WITHIN, FaultKind, Operator, Reshape, inject_faults, is_done},
    eventually, generator, sized,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

use super::{backup_before, mark, open_shop};
use crate::support::four_nodes;

/// With transactions, with messages, and with migrations.
const KEYSPACES: [&str; 3] = ["default", "mail", "shop"];
const LEAST_CUTS: usize = 6;

/// The rows, bytes and hash of each slot that has rows.
type Digests = BTreeMap<u32, [u64; 3]>;

/// The time of a cut, and the digests of each keyspace.
type Sample = (u64, Vec<Digests>);

/// None if a fault gets in the way.
async fn digests_at(client: &RaftKVClient, cut: u64) -> Option<Digests> {
    let (slots, mut found) = (client.current_keyspace().await.ok()?.slots, Digests::new());
    while let Some(slot) = (0..slots).find(|slot| !found.contains_key(slot)) {
        let request = message!(ReadShardRequest {
            slot: slot | MAIL_MARK,
            content: ShardContent::Digests.into()
        });
        let (_, mut stream) = client.admin().read_cut(cut, request).await.ok()?;
        while let Some(block) = stream.next().await.ok()? {
            if let Some(digest) = block.digest {
                found.insert(block.slot & !MAIL_MARK, [digest.rows, digest.bytes, digest.hash]);
            }
        }
    }
    found.retain(|_, [rows, ..]| *rows > 0);
    Some(found)
}

fn digests_in(manifest: &Manifest) -> Digests {
    let sums = manifest.parts.iter().flat_map(|part| &part.digests);
    sums.map(|sum| (sum.slot, [sum.rows, sum.bytes, sum.hash.0])).collect()
}

/// Reads a cut as a backup does.
async fn sample(client: &RaftKVClient) -> Option<Sample> {
    let admin = client.admin();
    let taken = admin.take_cut(&KEYSPACES.map(str::to_owned), MAX_PAUSE).await;
    let taken = taken.ok().filter(|taken| taken.cut != 0)?;
    let mut all = Vec::new();
    for name in KEYSPACES {
        all.extend(digests_at(&client.keyspace(name), taken.cut).await);
    }
    drop(admin.release_cut(taken.cut).await);
    (taken.moment_unix_ms != 0 && all.len() == KEYSPACES.len())
        .then_some((taken.moment_unix_ms, all))
}

/// The outcomes do not matter: a moment has whatever took effect.
pub(super) async fn write(
    client: &RaftKVClient,
    name: &str,
    mut rng: StdRng,
    is_over: &Cell<bool>,
) {
    let (client, pace) = (client.keyspace(name), Pace::new(KEYSPACES.len()));
    while !is_over.get() {
        let [one, other] = [0..20_u8, 20..40].map(|keys| format!("k{}", rng.random_range(keys)));
        match (name, rng.random_range(0..3_u8)) {
            ("mail", _) => drop(client.apply(one, ">01+y").await),
            ("shop", _) => drop(client.apply(one, format!("{}00", rng.random::<u16>())).await),
            (_, 0) => drop(client.delete(one).await),
            _ => drop(client.atomic().increment(one, -1).increment(other, 1).send().await),
        }
        pace.rest().await;
    }
}

/// Splits, merges and moves a shard of a keyspace.
pub(super) async fn reshape(admin: &Admin, name: &str, mut rng: StdRng) {
    for kind in [Reshape::Split, Reshape::Move, Reshape::Merge] {
        eventually(format!("a {kind:?} in {name}"), ENDS_WITHIN, async || {
            let state = admin.cluster_for(name).await.ok()?;
            let change = kind.choose(&state.shards, state.nodes.len(), &mut rng)?;
            is_done(admin.change(change).await).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_moment_has_the_digests_of_the_cut_that_made_it() {
    let (mut cluster, mut rng) = (four_nodes(2), generator());
    let (client, is_over) = (cluster.client().await, Cell::new(false));
    let (admin, shop) = (client.admin(), open_shop(&client).await);
    admin
        .upload(wat::parse_str(include_str!("../../../fixtures/postman.wat")).unwrap())
        .await
        .unwrap();
    admin
        .create_keyspace(NewKeyspace::new("mail").plugin("postman").slots(8).shards(2))
        .await
        .unwrap();
    mark(&client).await;

    let [of_faults, of_operator, of_kv, of_mail, one, two, three] =
        [(); 7].map(|()| StdRng::from_rng(&mut rng));
    let mut operator = Operator::new(&shop, ("prices", "0.2.0"), of_operator);
    let (plan, is_changed) = ([(FaultKind::Kill, BRIEFLY)], Cell::new(false));
    let changes = async {
        tokio::join!(
            operator.work_for(chaos::duration(6)),
            reshape(&admin, "default", of_kv),
            reshape(&admin, "mail", of_mail),
        );
        is_changed.set(true);
    };
    let sampling = async {
        let mut samples = Vec::new();
        eventually("enough cuts", 3 * ENDS_WITHIN, async || {
            samples.extend(sample(&client).await);
            // Writes have to go on between the pauses.
            sleep(Duration::from_millis(rng.random_range(100..500))).await;
            (is_changed.get() && samples.len() >= LEAST_CUTS).then_some(())
        })
        .await;
        is_over.set(true);
        samples
    };
    let (samples, ..) = tokio::join!(
        sampling,
        changes,
        inject_faults(&mut cluster, &plan, of_faults, &is_over),
        write(&client, "default", one, &is_over),
        write(&client, "mail", two, &is_over),
        write(&client, "shop", three, &is_over),
    );

    cluster.wait_for_connections();
    let (mut matched, mut lost) = (0, 0);
    for (unix_ms, all) in samples.sample(&mut rng, sized(LEAST_CUTS, samples.len())) {
        for (name, digests) in KEYSPACES.into_iter().zip(all) {
            match backup_before(&client.keyspace(name), *unix_ms).await {
                Ok(manifest) if manifest.created_unix_ms == *unix_ms => {
                    assert_eq!(digests_in(&manifest), *digests, "{name} at {unix_ms}");
                    assert!(manifest.consistency.unwrap().one_moment);
                    matched += 1;
                }
                // A kill may take the only note of a shard before that is stored.
                Ok(_) => lost += 1,
                Err(Error::Cluster(ClientError::Conflict { message })) => {
                    assert!(!message.contains("cannot be rebuilt"), "{message}");
                    lost += 1;
                }
                Err(error) => panic!("{name} at {unix_ms}: {error}"),
            }
        }
    }
    assert!(matched >= 2 * lost, "{lost} moments were lost, and {matched} kept");
}
