"""Prints as JSON the counters of some nodes' /metrics, and their threads' context switches, each summed over the nodes.

Usage: counters.py URL,URL,... PID,PID,...
"""

import json
import re
import sys
import urllib.request
from collections import Counter
from pathlib import Path

SAMPLE = re.compile(r"^(raftkv_\w+_(?:total|count|sum))(?:\{(.*)\})? (\S+)$", re.M)
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
# Series that differ only in these labels are added up.
MERGED = {"shard", "peer", "plugin", "version", "worker"}


def metrics(urls):
    totals = Counter()
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for url in urls:
        with direct.open(f"{url}/metrics", timeout=30) as response:
            page = response.read().decode()
        for name, labels, value in SAMPLE.findall(page):
            kept = ",".join(f"{label}={text}" for label, text in LABEL.findall(labels) if label not in MERGED)
            totals[f"{name}{{{kept}}}" if kept else name] += float(value)
    return totals


def waits(pids):
    """How often the threads of each name went to sleep, and so were woken."""
    totals = Counter()
    for pid in pids:
        for task in Path(f"/proc/{pid}/task").iterdir():
            try:
                status = dict(line.split(":", 1) for line in (task / "status").read_text().splitlines())
            except OSError:  # The thread has ended.
                continue
            totals[status["Name"].strip()] += int(status["voluntary_ctxt_switches"])
    return totals


if __name__ == "__main__":
    json.dump({"metrics": metrics(sys.argv[1].split(",")), "waits": waits(sys.argv[2].split(","))}, sys.stdout)
