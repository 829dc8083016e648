use std::time::Duration;

use raft_lite::{ClockStatus, Epoch, GroupId, GroupStatus, Index, ReplicaId, Role, Term};

use super::{
    operations::{CAUSES, KINDS},
    *,
};

const MILLISECOND: Duration = Duration::from_millis(1);

#[track_caller]
fn assert_has(text: &str, sample: &str) {
    assert!(text.lines().any(|line| line == sample), "no {sample} in:\n{text}");
}

#[test]
fn kinds_and_causes_stand_where_their_numbers_say() {
    assert!(KINDS.iter().enumerate().all(|(place, (kind, _))| *kind as usize == place));
    assert!(CAUSES.iter().enumerate().all(|(place, (cause, _))| *cause as usize == place));
}

#[test]
fn a_slow_boot_clock_is_shown() {
    for (is_slow, sample) in
        [(true, "raftkv_boot_clock_slow 1"), (false, "raftkv_boot_clock_slow 0")]
    {
        let clock = ClockStatus { is_slow, ..ClockStatus::default() };
        let node = NodeFigures { clock, ..NodeFigures::default() };
        assert_has(&Metrics::default().text(&node), sample);
    }
}

#[test]
fn each_operation_is_counted_and_timed() {
    let metrics = Metrics::default();
    let shard = metrics.shard("a", "kv");
    shard.observe(OperationKind::Put, 3, MILLISECOND, None);
    shard.observe(OperationKind::Put, 1, Duration::from_secs(20), Some(Cause::DiskFull));
    metrics.shard("b", "kv").observe(OperationKind::Put, 1, 2 * MILLISECOND, None);
    let text = metrics.text(&NodeFigures::default());
    for sample in [
        r#"raftkv_operations_total{op="put",plugin="kv",result="ok",shard="a"} 3"#,
        r#"raftkv_operations_total{op="put",plugin="kv",result="error",shard="a"} 1"#,
        r#"raftkv_operation_errors_total{cause="disk_full"} 1"#,
        r#"raftkv_operation_duration_seconds_bucket{op="put",le="0.0005"} 0"#,
        r#"raftkv_operation_duration_seconds_bucket{op="put",le="0.001"} 3"#,
        r#"raftkv_operation_duration_seconds_bucket{op="put",le="10"} 4"#,
        r#"raftkv_operation_duration_seconds_bucket{op="put",le="+Inf"} 5"#,
        r#"raftkv_operation_duration_seconds_sum{op="put"} 20.005"#,
        r#"raftkv_operation_duration_seconds_count{op="put"} 5"#,
    ] {
        assert_has(&text, sample);
    }
    assert_eq!(shard.answered(), 3);
}

#[test]
fn a_shards_load_includes_the_failures_of_its_plugin_and_no_others() {
    let shard = Metrics::default().shard("a", "kv");
    shard.observe(OperationKind::Put, 1, MILLISECOND, None);
    shard.observe(OperationKind::Put, 10, MILLISECOND, Some(Cause::PluginRefused));
    shard.observe(OperationKind::Apply, 100, MILLISECOND, Some(Cause::PluginFault));
    shard.observe(OperationKind::Put, 1000, MILLISECOND, Some(Cause::NotLeader));
    assert_eq!(shard.answered(), 111);
}

#[test]
fn series_disappear_with_their_shard_or_plugin_and_the_histogram_does_not_fall() {
    let metrics = Metrics::default();
    let text = || metrics.text(&NodeFigures::default());
    metrics.shard("shard_0", "former").observe(OperationKind::Apply, 2, MILLISECOND, None);
    metrics.count_fenced("shard_0");
    assert!(text().contains("former"));
    metrics.shard("shard_0", "kv");
    assert!(!text().contains("former"));
    metrics.forget_shards(&["shard_0"]);
    assert!(!text().contains("shard_0"));
    assert_has(&text(), r#"raftkv_operation_duration_seconds_count{op="apply"} 2"#);
}

#[test]
fn label_values_are_escaped_and_no_series_is_repeated() {
    let plugin = PluginFigures {
        name: "a\"b\\c\n".into(),
        version: "0.1.0".into(),
        fuel: 700,
        ..PluginFigures::default()
    };
    let node = NodeFigures { plugins: vec![plugin.clone(), plugin], ..NodeFigures::default() };
    let text = Metrics::default().text(&node);
    assert_has(&text, r#"raftkv_plugin_fuel_total{plugin="a\"b\\c\n",version="0.1.0"} 700"#);
    assert_eq!(text.matches("raftkv_plugin_fuel_total{").count(), 1);
}

#[test]
fn a_thousand_shards_with_every_series_take_under_30_000_lines() {
    let metrics = Metrics::default();
    let replica = |number: u64| {
        let name = format!("shard_{number}");
        for (kind, _) in KINDS {
            metrics.shard(&name, "kv").observe(kind, 1, MILLISECOND, Some(Cause::Internal));
        }
        metrics.count_fenced(&name);
        let status = GroupStatus {
            group: GroupId(number),
            replica: ReplicaId(1),
            role: Role::Leader,
            leader: None,
            term: Term(1),
            commit: Index(1),
            applied: Index(1),
            membership: Arc::default(),
            epoch: Epoch(1),
            asleep: false,
            halted: None,
            disputed: false,
            suspended: None,
        };
        ReplicaFigures {
            shard: name.into(),
            status,
            has_lease: true,
            time_behind_seconds: 0,
            lag_seconds: 0,
        }
    };
    let node = NodeFigures { replicas: (0..1000).map(replica).collect(), ..NodeFigures::default() };
    let lines = metrics.text(&node).lines().count();
    assert!((20_000..30_000).contains(&lines), "{lines}");
}
