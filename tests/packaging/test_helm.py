"""The Helm chart: its objects are valid, it refuses mistakes, and its pods form a cluster."""

import json
import shutil
import tomllib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml
from conftest import ROOT, documented
from containers import Network, run, wait_for
from pods import SERVICE, Image, Namespace, Pod, Yaml

CHART = ROOT / "packaging/helm/raft-kv"
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
EVERYTHING: Yaml = yaml.safe_load("""
imagePullSecrets: [{name: registry}]
bootstrap: {shards: 2}
files: {web: true, endpoints: true}
etcdPorts: {k8s: 2379}
env: {RAFT_KV_STORAGE_BLOCK_CACHE_BYTES: 33554432, RAFT_KV_RAFT_LEASE_READS: false}
storage: {className: fast}
zones: {required: true, ofPods: {raft-kv-3: stated}}
nodeSelector: {pool: "1"}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: high
podAnnotations: {team: "a: b"}
podLabels: {tier: "1"}
podSecurityContext: {supplementalGroups: [2000000]}
securityContext: {runAsNonRoot: true}
service: {type: LoadBalancer, annotations: {internal: "true"}}
updateStrategy: OnDelete
backup: {claim: backups, keep: 1, encrypt: true, extraArgs: [--rate=50MiB], serviceAccountName: backup}
monitoring: {podMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}}
""")


def render(values: Yaml, chart: Path = CHART, namespace: str = "kv", *, is_upgrade: bool = False) -> dict[str, Yaml]:
    """The objects, by kind and name."""
    options = [f"--namespace={namespace}", "--kube-version=1.34.0", f"--is-upgrade={is_upgrade}", "--values=-"]
    objects = yaml.safe_load_all(run("helm", "template", "raft-kv", chart, *options, input=json.dumps(values)))
    return {f"{found['kind']}/{found['metadata']['name']}": found for found in objects if found}


def install(namespace: Namespace, values: Yaml) -> Yaml:
    """Writes the ConfigMap, and returns the StatefulSet's spec."""
    objects, folder = render(values), namespace.folder / "raft-kv-nodes"
    folder.mkdir(exist_ok=True)
    for name, text in objects[f"ConfigMap/{folder.name}"]["data"].items():
        (folder / name).write_text(text)
    return dict(objects["StatefulSet/raft-kv"]["spec"])


@pytest.fixture
def namespace(network: Network, dist: Path, tmp_path: Path) -> Namespace:
    return Namespace(network, Image(dist.parent), tmp_path)


def test_the_packed_chart_passes_lint_and_has_the_version_the_alerts_and_the_dashboard(dist: Path) -> None:
    version = run(dist / "image/bin/raft-kv", "--version").split()[1]
    chart = dist / f"helm/raft-kv-{version}.tgz"
    for values in [{}, EVERYTHING]:
        run("helm", "lint", "--strict", chart, "--values=-", input=json.dumps(values))
    objects, sources = render(EVERYTHING, chart), ROOT / "packaging/monitoring"
    assert objects["StatefulSet/raft-kv"]["spec"]["template"]["spec"]["containers"][0]["image"] == f"raft-kv:{version}"
    assert objects["PrometheusRule/raft-kv"]["spec"] == yaml.safe_load((sources / "alerts.yml").read_text())
    [dashboard] = objects["ConfigMap/raft-kv-dashboard"]["data"].values()
    assert json.loads(dashboard) == json.loads((sources / "grafana-dashboard.json").read_text())


def test_the_objects_are_valid_also_with_names_that_look_like_other_types(tmp_path: Path) -> None:
    other = yaml.safe_load(documented("my-values.yaml", "kubernetes.md")) | {"name": "no", "backup": {"s3": "s3://bucket/a #b"}}
    objects = render(EVERYTHING) | render(other, namespace="123")
    built_in = [found for found in objects.values() if not found["apiVersion"].startswith("monitoring.coreos.com")]
    (tmp_path / "objects.yaml").write_text(yaml.safe_dump_all(built_in))
    run("kubernetes-validate", "--strict", tmp_path / "objects.yaml")
    [backup] = objects["CronJob/no-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    assert (backup["args"][0], backup["envFrom"]) == ("s3://bucket/a #b", [{"secretRef": {"name": "no-s3", "optional": True}}])


def test_selectors_match_the_nodes_and_neither_backups_nor_another_release() -> None:
    objects = render(EVERYTHING)
    owners = [
        objects["StatefulSet/raft-kv"],
        objects["CronJob/raft-kv-backup"]["spec"]["jobTemplate"],
        render({"name": "other"})["StatefulSet/other"],
    ]
    pods = [owner["spec"]["template"]["metadata"]["labels"] for owner in owners]
    for name in ["Service/raft-kv", "Service/raft-kv-peers", "PodDisruptionBudget/raft-kv", "PodMonitor/raft-kv"]:
        selector = objects[name]["spec"]["selector"]
        assert [selector.get("matchLabels", selector).items() <= pod.items() for pod in pods] == [True, False, False], name


def pod_templates(values: str) -> list[Yaml]:
    """Those of the nodes and of the backups."""
    objects = render({"backup": {"claim": "backups"}} | yaml.safe_load(values))
    owners = [objects["StatefulSet/raft-kv"], objects["CronJob/raft-kv-backup"]["spec"]["jobTemplate"]]
    return [owner["spec"]["template"] for owner in owners]


def test_the_platform_or_the_values_choose_the_user_the_labels_and_the_service() -> None:
    for values, expected in [
        ("{}", [10001] * 3),
        ("assignedUser: true", [None] * 3),
        ("podSecurityContext: {runAsUser: 1000650000, runAsGroup: 0}", [1000650000, 0, 10001]),
    ]:
        for pod in pod_templates(values):
            context = pod["spec"]["securityContext"]
            assert [context.get(key) for key in ["runAsUser", "runAsGroup", "fsGroup"]] == expected and context["runAsNonRoot"]
    for pod in pod_templates("{podLabels: {tier: data}, securityContext: {readOnlyRootFilesystem: false}}"):
        context = pod["spec"]["containers"][0]["securityContext"]
        assert (context["readOnlyRootFilesystem"], context["capabilities"]) == (False, {"drop": ["ALL"]})
        assert pod["metadata"]["labels"]["tier"] == "data"
    service = render(EVERYTHING)["Service/raft-kv"]
    assert (service["spec"]["type"], service["metadata"]["annotations"]) == ("LoadBalancer", {"internal": "true"})


def test_only_a_lower_limit_changes_a_default_request() -> None:
    lower = "{resources: {limits: {cpu: 1500m, memory: 4G}}, backup: {claim: a, resources: {limits: {cpu: 0.1, memory: 64Mi}}}}"
    for values, expected in [
        ("resources: {limits: {cpu: 10, memory: 1Ti}}", [{"cpu": 2, "memory": "4Gi"}, {"cpu": "250m", "memory": "128Mi"}]),
        (lower, [{"cpu": "1500m", "memory": "4G"}, {"cpu": 0.1, "memory": "64Mi"}]),
    ]:
        assert [pod["spec"]["containers"][0]["resources"]["requests"] for pod in pod_templates(values)] == expected


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("replicaCount: 5", "replicaCount"),
        ("backup: {encrypted: true}", "encrypted"),
        ("resources: {limit: {memory: 1Gi}}", "limit"),
        ("resources: {limits: {memory: 512m}}", "memory"),
        ("resources: {limits: {memory: 512Mi}}", "the plugin compiler"),
        ("resources: {requests: {memory: 16Gi}}", "16Gi exceeds the limit"),
        ("podLabels: {app.kubernetes.io/name: mine}", "selects its pods"),
        ("service: {type: ExternalName}", "type"),
        ("replicas: 2", "replicas"),
        ("catchUpSeconds: 0", "catchUpSeconds"),
        ("files: {users: null}", "users"),
        ("files: {users: false, web: true}", "requires files.users"),
        ("image: registry:5000/raft-kv", "tag or a digest"),
        ("image: raft-kv:latest", "tag or a digest"),
        ("name: kv.example", "must begin with a letter"),
        ("bootstrap: {shards: 300}", "must not exceed"),
        ("backup: {s3: /backups}", "s3"),
        ("backup: {s3: 's3://bucket', claim: backups}", "not both"),
        ("backup: {keep: 0}", "keep"),
        ("etcdPorts: {a: 2379, b: 2379}", "2379 is taken"),
        ("env: {RAFT_KV_TLS_MODE: allow}", "the chart manages"),
        ("env: {RAFT_KV_DATA_DIR: /tmp}", "the chart manages"),
        ("zones: {ofPods: {node1: east}}", "not a pod's name"),
        ("{replicas: 6, zones: {required: true}}", "state the zones"),
        ("{replicas: 4, removedNodes: [raft-kv-3]}", "node add"),
    ],
)
def test_a_typo_or_an_unsafe_value_is_refused(values: str, message: str) -> None:
    with pytest.raises(AssertionError, match=f"(?s)Error: (values don't meet|execution error).*{message}"):
        render(yaml.safe_load(values))


def test_values_that_would_harm_the_installed_cluster_are_refused(tmp_path: Path) -> None:
    chart = tmp_path / "chart"
    shutil.copytree(CHART, chart)
    # `helm template` looks nothing up, so this passes the check five nodes, and a sixth without a volume.
    installed = render({})["StatefulSet/raft-kv"]
    installed["metadata"]["annotations"] = {"meta.helm.sh/release-name": "raft-kv"}
    phases = enumerate(["Bound"] * 5 + ["Pending"])
    claims = [{"metadata": {"name": f"data-raft-kv-{number}"}, "status": {"phase": phase}} for number, phase in phases]
    (chart / "installed.json").write_text(json.dumps([[installed], claims]))
    check = '{{ include "raft-kv.checkInstalled" (prepend (.Files.Get "installed.json" | fromJsonArray) .) }}'
    (chart / "templates/installed.yaml").write_text(check)

    def zones(count: int) -> Yaml:
        return {"replicas": 6, "zones": {"required": True, "ofPods": {f"raft-kv-{number}": "east" for number in range(count)}}}

    removed: Yaml = {"removedNodes": ["raft-kv-4"]}
    refused: Yaml = {"node remove raft-kv-3": removed, "set name to raft-kv": {"name": "new"}, "zone of raft-kv-4": zones(4)}
    for message, values in refused.items():
        with pytest.raises(AssertionError, match=message):
            render(values, chart)
    for values in [removed | {"replicas": 4}, {"replicas": 5, "zones": {"ofPods": None}}, zones(5)]:
        assert render(values, chart)["StatefulSet/raft-kv"]["spec"]["replicas"] == values["replicas"]


def scrape(namespace: Namespace, monitor: Yaml, pod: Pod) -> str:
    """Fetches a pod's metrics as the PodMonitor says."""
    [endpoint] = monitor["spec"]["podMetricsEndpoints"]
    tls = endpoint["tlsConfig"]
    server = f"{tls['serverName']}:{pod.port(endpoint['port'])}"
    curl = ["curl", "-sSf", "--noproxy", "*", "--resolve", f"{server}:{pod.container.address}"]
    for option, secret in [("--cacert", tls["ca"]["secret"]), ("--cert", tls["cert"]["secret"]), ("--key", tls["keySecret"])]:
        curl += [option, namespace.folder / secret["name"] / secret["key"]]
    return run(*namespace.network.enter, *curl, f"{endpoint['scheme']}://{server}{endpoint['path']}")


def test_the_pods_form_a_cluster_that_is_scraped_is_backed_up_and_grows(namespace: Namespace, tmp_path: Path) -> None:
    (tmp_path / "raft-kv-files/web.toml").write_text("[keyspaces]")
    (tmp_path / "raft-kv-files/endpoints.toml").write_text("[endpoints]")
    (tmp_path / "raft-kv-backup/recipients.txt").write_text(RECIPIENT)
    (tmp_path / "backups").mkdir()
    spec, objects = install(namespace, EVERYTHING), render(EVERYTHING)
    pods = [Pod(namespace, spec, number, f"zone-{number}") for number in range(spec["replicas"])]
    for pod in pods:
        pod.serve()
    assert (pods[0].probe("startup"), pods[0].probe("liveness")) == (200, 200)
    namespace.call("put", "greeting", "hello")
    with pytest.raises(AssertionError, match="user monitor lacks the role"):
        namespace.call("get", "greeting", user="monitor")
    assert "raftkv_ready 1" in scrape(namespace, objects["PodMonitor/raft-kv"], pods[0])
    etcd = pods[0].port(objects["Service/raft-kv"]["spec"]["ports"][1]["targetPort"])
    assert namespace.network.status_of(f"https://{pods[0].container.address}:{etcd}/version") == 200

    job = objects["CronJob/raft-kv-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    [container] = job["containers"]
    assert "verified" in namespace.create(job, "backup").run(*container["command"], *container["args"])
    assert any(RECIPIENT.encode() in file.read_bytes() for file in tmp_path.glob("backups/raft-kv/**/*") if file.is_file())

    namespace.certify("raft-kv-3")
    grown = install(namespace, EVERYTHING | {"replicas": 4})
    assert grown["template"] == spec["template"], "growing must restart no node"
    Pod(namespace, grown, 3).serve()
    assert namespace.call("--no-direct", "get", "greeting") == "hello\n"
    wait_for("four nodes with their zones", lambda: namespace.zones() == ["zone-0", "zone-1", "zone-2", "stated"])


def test_only_an_installation_bootstraps_and_only_for_an_hour() -> None:
    def files(objects: dict[str, Yaml]) -> list[Yaml]:
        return [tomllib.loads(text) for text in objects["ConfigMap/raft-kv-nodes"]["data"].values()]

    installed = render({})
    for objects in [installed, render({"bootstrap": {"enabled": True}}, is_upgrade=True)]:
        for file in files(objects):
            left = datetime.fromisoformat(file["bootstrap-until"]) - datetime.now(UTC)
            assert len(file["cluster"]) == 3 and timedelta(minutes=55) < left <= timedelta(hours=1)
    for objects in [render({}, is_upgrade=True), render({"bootstrap": {"enabled": False}})]:
        assert objects["StatefulSet/raft-kv"] == installed["StatefulSet/raft-kv"], "no node restarts"
        assert files(objects) == [{"join": f"{SERVICE}:5001"}] * 3


def test_the_chart_takes_over_the_manifests_volumes_and_recovers_from_one(namespace: Namespace) -> None:
    manifest = list(yaml.safe_load_all((ROOT / "packaging/kubernetes.yaml").read_text()))[-1]["spec"]
    chart = install(namespace, {"bootstrap": {"enabled": False}, "files": {"users": False}})
    for count, spec in enumerate([manifest, chart], 1):
        pods = [Pod(namespace, spec, number) for number in range(3)]
        for pod in pods:
            pod.serve()
        namespace.call("increment", "starts")
        assert namespace.call("get", "starts") == f"{count}\n"
        if spec is chart:
            wait_for("the write on the last pod", lambda: namespace.call("--no-direct", "get", "starts", "--stale") == "2\n")
        for pod in pods:
            pod.stop()

    for pod in pods[:2]:
        shutil.rmtree(pod.claim)
    pods[2].container.run("raft-kv", "recover", "--data-dir=/var/lib/raft-kv/data", "--confirm")
    for pod in [Pod(namespace, chart, number) for number in (2, 1, 0)]:
        pod.serve()
    assert namespace.call("--no-direct", "get", "starts") == "2\n"
