"""The scenarios by name. Each has a file of its own."""

from . import (
    base,
    cold,
    etcd_api,
    etcd_watches,
    figures,
    large,
    live,
    messages,
    peers,
    plugin_chart,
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
        plugin_chart,
    )
}
