use super::*;

/// A manifest of format 1. Its id depends on the order and the names of the fields.
const RECORDED: &str = r#"{"format":1,"id":"0000000000000000","cluster_id":"c","feature_level":2,"slots":4,"created_unix_ms":5,"totals":{"rows":0,"bytes":0,"checksum":"2d06800538d394c2"},"plugins":[{"name":"kv","version":"1.0.0","sha256":"ab","file":{"name":"ab.wasm","bytes":6,"xxh3":"0000000000000007"}}],"parts":[{"shard":"a","group":1,"slots":[[0,1],[1,4]],"applied_index":8,"state_hash":"0000000000000009","index_base":10,"time_unix_ms":11,"plugin":"ab","fuel":0,"memory_bytes":0,"fresh_instances":false,"unchanged":false,"file":{"name":"00000.rows","bytes":0,"xxh3":"2d06800538d394c2"},"digests":[]}]}"#;

fn changed(change: impl FnOnce(&mut Manifest)) -> Result<(), String> {
    let mut manifest: Manifest = serde_json::from_str(RECORDED).unwrap();
    change(&mut manifest);
    manifest.id = manifest.own_checksum();
    manifest.check()
}

#[test]
fn the_text_that_an_id_is_made_of_stays_as_it_is() {
    let manifest: Manifest = serde_json::from_str(RECORDED).unwrap();
    assert_eq!(manifest.own_checksum(), Checksum(xxh3_64(RECORDED.as_bytes())));
    assert_eq!(changed(|_| {}), Ok(()));
}

#[test]
fn slots_that_are_missing_or_there_twice_are_refused() {
    for slots in [vec![[0, 3]], vec![[0, 1], [2, 4]], vec![[0, 2], [1, 4]], vec![[0, 5]], vec![]] {
        let problem = changed(|manifest| manifest.parts[0].slots = slots).unwrap_err();
        assert_eq!(problem, "does not have each of 4 slots exactly once");
    }
}

#[test]
fn a_file_outside_the_folder_and_a_missing_plugin_are_refused() {
    let outside = changed(|manifest| manifest.parts[0].file.name = "../secret".to_owned());
    assert!(outside.unwrap_err().contains("not in its folder"));
    let missing = changed(|manifest| manifest.plugins.clear());
    assert_eq!(missing.unwrap_err(), "lacks the plugin of shard a");
}

#[test]
fn only_a_name_a_quota_or_a_configuration_needs_format_2() {
    let with = |end| {
        let text = RECORDED.replace("[]}]}", end);
        let manifest: Manifest = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&manifest).unwrap(), text);
        manifest.least_format()
    };
    assert_eq!(with("[]}]}"), 1);
    assert_eq!(with(r#"[],"has_messages":true}]}"#), 4);
    assert_eq!(with(r#"[]}],"needs_users":true}"#), 5);
    for end in [
        r#"[],"config_base64":"/w=="}]}"#,
        r#"[]}],"keyspace":{"name":"jobs","max_rate":0,"max_bytes":0}}"#,
        r#"[]}],"keyspace":{"name":"default","max_rate":0,"max_bytes":1}}"#,
    ] {
        assert_eq!(with(end), 2, "{end}");
    }
}

#[test]
fn a_malformed_name_and_a_long_configuration_are_refused() {
    let name = changed(|manifest| manifest.keyspace.name = "../up".to_owned());
    assert!(name.unwrap_err().starts_with("names \"../up\": a keyspace's name has"));
    let long = changed(|manifest| manifest.parts[0].config = vec![0; MAX_CONFIG_BYTES + 1]);
    assert_eq!(long.unwrap_err(), "has a configuration of more than 4096 bytes");
}
