"""The scenarios that every client passes. A value is given, and read back, as its length."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from functools import partial

from relay import Relay
from stage import Stage

Scenario = Callable[[Stage], Awaitable[None]]
LARGE = 1_000_000
# The value of an abandoned write.
OLD = b"x" * 30


async def slow_transfer(command: str, expected: object, stage: Stage) -> None:
    """It takes 9 s of 22: more than any attempt gets whose time merely doubles."""
    await stage.directly(b"x" * LARGE)
    await stage.connect(22)
    stage.relay.bytes_per_s = LARGE / 9
    await stage.do(command, expected)


async def silent_calls(size: int, stage: Stage) -> None:
    await stage.do(f"put KEY {size}")
    await stage.do("burst KEY.absent")
    stage.relay.silence()
    await stage.do(f"put KEY {size + 1}")
    for _ in range(3):
        await stage.do("get KEY", size + 1)


async def silent_lock(stage: Stage) -> None:
    await stage.do("lock KEY 12")
    await stage.do("burst KEY")
    stage.relay.silence()
    await asyncio.sleep(10)
    await stage.do("held KEY", "true")
    await stage.do("lock KEY.next 60")


async def silent_watch(stage: Stage) -> None:
    await stage.do("watch KEY")
    stage.relay.silence()
    await stage.directly(b"x")
    await stage.do("next KEY", 1)
    stage.relay.silence()
    await stage.do("watch KEY")


async def stays_new(stage: Stage) -> None:
    stage.relay.release()
    for _ in range(5):
        await asyncio.sleep(0.2)
        assert await stage.directly() == b"x", "the abandoned write came after the next one"


async def cancelled_write(stage: Stage) -> None:
    seen = stage.relay.hold(OLD)
    await stage.do(f"begin KEY {len(OLD)}")
    await seen.wait()
    await stage.do("replace KEY 1")
    await stays_new(stage)


async def cancelled_behind_another(stage: Stage) -> None:
    """An earlier write of the tag is outstanding, so the cancelled one cannot be acknowledged."""
    seen = stage.relay.hold(b".earlier")
    # It is large, so that it has a connection to itself in every client.
    await stage.connect(6)
    await stage.do(f"begin {{KEY}}.earlier {LARGE}")
    await seen.wait()
    seen = stage.relay.hold(OLD)
    await stage.do(f"begin KEY {len(OLD)}")
    await seen.wait()
    # The next write may run out of time while it waits, and is then repeated.
    if await stage.ask("replace KEY 1") != "ok":
        await stage.do("put KEY 1")
    await stays_new(stage)


async def cancelled_beside_another(stage: Stage) -> None:
    """Another key of the slot does not wait. The timeout is longer than a row may take."""
    await stage.connect(600)
    seen = stage.relay.hold(b".stuck")
    for _ in range(2):
        await stage.do(f"begin KEY.stuck {LARGE}")
        await seen.wait()
    await stage.do("get KEY", 0)
    await stage.do("replace KEY.other 1")


async def timed_out_write(stage: Stage) -> None:
    await stage.connect(5)
    stage.relay.hold(OLD)
    await stage.do(f"put KEY {len(OLD)}", "unknown: .*")
    await stage.do("atomic KEY 1")
    await stays_new(stage)


async def lost_answer(then: Callable[[Relay], None], stage: Stage) -> None:
    stage.relay.lose_answer(stage.key.encode())

    async def after_apply() -> None:
        while await stage.directly() != b"1":
            await asyncio.sleep(0.05)
        then(stage.relay)

    await asyncio.gather(stage.do("increment KEY", 1), after_apply())
    await stage.do("increment KEY", 2)


async def bad_certificate(stage: Stage) -> None:
    """The timeout is longer than a row may take."""
    stage.relay.target = stage.nodes.secure
    alice, stranger = (f"{folder}/alice.crt {folder}/alice.key" for folder in ("certs", "other"))
    await stage.do(f"connect {stage.relay.address} 600 ca.crt {alice}")
    await stage.do("put KEY 1")
    for files in f"other/ca.crt {alice}", f"ca.crt {stranger}", "ca.crt", f"revoking.crt {alice}":
        for size in 1, LARGE:
            answer = await stage.ask(f"connect {stage.relay.address} 600 {files}")
            answer = await stage.ask(f"put KEY {size}") if answer == "ok" else answer
            assert re.match("refused: .*certificate", answer), f"{files}: {answer}"


async def exit_with_watch(fails: bool, stage: Stage) -> None:
    await stage.do("lock KEY 60")
    await stage.do("watch KEY")
    await stage.do("put KEY 1")
    await stage.do("next KEY", 1)
    if fails:
        await stage.do("fail KEY", "ended: .*")
    assert stage.driver.stdin
    stage.driver.stdin.close()
    assert bool(await stage.driver.wait()) == fails
    assert fails or not stage.log.read_text(), stage.log.read_text()


async def fork(stage: Stage) -> None:
    await stage.do("watch KEY")
    await stage.do("increment KEY", 1)
    await stage.do("fork-with-loop increment KEY", "refused: .*fork.*")
    await stage.do("fork next KEY", "refused: .*fork.*")
    is_async = stage.client == "async"
    for count in 2, 3:
        await stage.do("fork increment KEY", count if is_async else "refused: .*fork.*")
    await stage.do("increment KEY", 4 if is_async else 2)
    await stage.do("next KEY", 1)


async def second_loop(stage: Stage) -> None:
    for count in 1, 2, 3:
        await stage.do("new-loop increment KEY", count)
    if stage.client == "async":
        await stage.do("thread increment KEY", "refused: .*event loop.*")
        await stage.do("watch KEY")
        await stage.do("new-loop next KEY", "refused: .*event loop.*")
    await stage.do("increment KEY", 4)


PYTHON = ["blocking", "async"]
ALL = ["rust", *PYTHON, "typescript"]

# The longest rows come first.
TABLE: list[tuple[str, Scenario, list[str]]] = [
    ("silent-lock", silent_lock, ALL),
    ("slow-put", partial(slow_transfer, f"put KEY {LARGE}", "ok"), ALL),
    ("slow-get", partial(slow_transfer, "get KEY", LARGE), ALL),
    ("slow-scan", partial(slow_transfer, "scan KEY", LARGE), ALL),
    ("slow-batch", partial(slow_transfer, f"batch KEY {LARGE}", "ok"), ["rust"]),
    ("slow-pipeline", partial(slow_transfer, "put KEY 250000", "ok"), ["rust"]),
    ("timed-out-write", timed_out_write, ALL),
    ("cancelled-behind-another", cancelled_behind_another, ["rust", "async", "typescript"]),
    ("cancelled-beside-another", cancelled_beside_another, ["rust", "async", "typescript"]),
    ("silent-watch", silent_watch, ALL),
    ("silent-calls", partial(silent_calls, 1), ALL),
    ("silent-upload", partial(silent_calls, LARGE), ALL),
    ("cancelled-write", cancelled_write, ALL),
    ("lost-answer", partial(lost_answer, lambda _: None), ALL),
    ("cut-answer", partial(lost_answer, Relay.cut), ALL),
    ("bad-certificate", bad_certificate, ALL),
    ("exit", partial(exit_with_watch, False), ALL),
    ("exit-by-error", partial(exit_with_watch, True), ALL),
    ("fork", fork, PYTHON),
    ("second-loop", second_loop, PYTHON),
]
