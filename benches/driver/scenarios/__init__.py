"""The scenarios by name. Each has a file of its own."""

from . import (
    backup,
    base,
    cold,
    cores,
    etcd_api,
    etcd_watches,
    figures,
    keyspaces,
    large,
    live,
    messages,
    objects,
    peers,
    plugin_cost,
    real_size,
    scale_out,
    shards,
    sleepers,
    tls,
    transactions,
    watch,
    workflows,
)

SCENARIOS = {
    module.SCENARIO.name: module.SCENARIO
    for module in (
        real_size,
        large,
        cold,
        scale_out,
        shards,
        peers,
        figures,
        watch,
        etcd_api,
        etcd_watches,
        transactions,
        messages,
        workflows,
        sleepers,
        live,
        base,
        tls,
        objects,
        cores,
        keyspaces,
        backup,
        plugin_cost,
    )
}
