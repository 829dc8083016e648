"""Prints the Markdown report of benches/scripts/profile.sh, and writes the folded stacks that flame graphs are drawn from.

Usage: report.py WORK FOLDED

WORK holds `stacks` from `perf script`, `load.json` from the load generator, and `before.json` and `after.json`
from counters.py. The samples give shares; the load generator's server CPU time turns them into microseconds.
"""

import json
import re
import sys
from collections import Counter
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "driver"))
from tables import table

FRAME = re.compile(r"\s+([0-9a-f]+) (.*) \((.*)\)$")
# A sample outside the kernel belongs to its innermost function that matches. The standard libraries match
# nothing, so a memcpy counts for its caller.
RULES = [
    ("allocator", re.compile(r"^(_?mi_|(__libc_|_int_)?(malloc|calloc|realloc|c?free)\b|operator (new|delete))")),
    ("RocksDB", re.compile(r"rocksdb(::|_)|^LZ4")),
    ("plugin", re.compile(r"^\[wasm\]|wasmtime|^<?raft_kv_sandbox::")),
    ("tokio, gRPC", re.compile(r"^<?(tokio\w*|mio|h2|hyper\w*|http\w*|tonic\w*|tower\w*|axum\w*)::")),
    ("ours", re.compile(r"^<?raft\w*::")),
]
PARTS = ["kernel", *(part for part, _ in RULES)]
KERNEL = "_[k]"
TOP_FUNCTIONS = 25


def frame_name(address, symbol, file):
    if address >= 1 << 63:
        return symbol + KERNEL
    # Code without a file is what wasmtime compiled.
    if re.search(r"/perf-\d+\.map$|^//anon|^\[JIT\]", file):
        return "[wasm]"
    return f"[{Path(file).name.strip('[]')}]" if symbol == "[unknown]" else symbol.replace(";", ",")


def pool(thread):
    return re.sub(r"-\d+$", "", thread)


def read_stacks(path):
    """Counts the samples of each thread pool and stack. The innermost frame is the first."""
    stacks = Counter()
    for sample in path.read_text(errors="replace").split("\n\n"):
        thread, *lines = sample.strip("\n").split("\n")
        frames = [(int(match[1], 16), match[2], match[3]) for match in map(FRAME.match, lines) if match]
        # An address of all ones marks where unwinding gave up.
        names = tuple(frame_name(*frame) for frame in frames if frame[0] != (1 << 64) - 1)
        if thread:
            stacks[pool(thread.strip()), names or ("[unknown]",)] += 1
    return stacks


def part_of(frames):
    if frames[0].endswith(KERNEL):
        return "kernel"
    return next((part for frame in frames for part, rule in RULES if rule.search(frame)), "ours")


def thread_table(stacks, micros, wakeups):
    cells, threads = Counter(), Counter()
    for (thread, frames), samples in stacks.items():
        part = part_of(frames)
        threads[thread] += samples
        cells[thread, part] += samples
        cells["all", part] += samples

    def row(thread, samples, woken):
        return [thread, *(f"{cells[thread, part] * micros:.1f}" for part in PARTS), f"{samples * micros:.1f}", f"{woken:.3f}"]

    rows = [row(thread, samples, wakeups[thread]) for thread, samples in threads.most_common()]
    rows.append(row("all", sum(threads.values()), sum(wakeups.values())))
    return table(["threads", *PARTS, "all", "wake-ups"], rows, text_columns=1)


def function_table(stacks, micros):
    functions = Counter()
    for (thread, frames), samples in stacks.items():
        functions[frames[0].replace(KERNEL, " [kernel]")[:100], thread] += samples
    top = functions.most_common(TOP_FUNCTIONS)
    rows = [[f"`{name}`", thread, f"{samples * micros:.2f}"] for (name, thread), samples in top]
    return table(["function", "threads", "us"], rows, text_columns=2)


def growth(work, kind):
    before, after = (Counter(json.loads((work / f"{name}.json").read_text())[kind]) for name in ("before", "after"))
    return after - before


def main(work, folded):
    load = json.loads((work / "load.json").read_text())
    phase = load["phases"][0]
    stacks = read_stacks(work / "stacks")
    samples = sum(stacks.values())
    if not samples or not phase["server_cpu_us"]:
        sys.exit("profile: perf took no samples, or a node ended during the load")
    folded.write_text("".join(f"{';'.join([thread, *frames[::-1]])} {n}\n" for (thread, frames), n in stacks.items()))

    micros = phase["server_cpu_us"] / samples
    metrics = growth(work, "metrics")
    # The counters include the warm-up, which the load generator's number of operations does not.
    operations = sum(n for name, n in metrics.items() if name.startswith("raftkv_operations_total{") and "result=ok" in name)
    wakeups = Counter()
    for thread, waits in growth(work, "waits").items():
        wakeups[pool(thread)] += waits / operations
    counters = [[f"`{name}`", f"{n / operations:.4g}"] for name, n in sorted(metrics.items())]

    print(f"\n{phase['operations_per_second']:.0f} operations a second, {phase['failed']} failed. The three nodes took "
          f"{phase['server_cpu_us']:.1f} us of CPU time for each; {samples} samples.")
    print(f"\n## Microseconds and wake-ups per operation\n\n{thread_table(stacks, micros, wakeups)}")
    print(f"\n## Functions by their own time\n\n{function_table(stacks, micros)}")
    print(f"\n## Counters of the three nodes\n\n{table(['counter', 'per operation'], counters, text_columns=1)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
