"""Runs the table. Usage, in the folder that check.sh prepares: PROGRAMS RUST_DRIVER [FILTER]"""

import asyncio
import re
import sys
from pathlib import Path

from stage import Nodes, Stage
from table import TABLE, Scenario

PROGRAMS, RUST, *FILTER = sys.argv[1:]
DRIVERS = {
    "rust": [RUST, "--ignored", "--nocapture", "all_clients_pass_the_relay_table"],
    "blocking": [sys.executable, str(Path("driver.py").resolve()), "blocking"],
    "async": [sys.executable, str(Path("driver.py").resolve()), "async"],
    "typescript": ["node", str(Path("driver.js").resolve())],
}


async def passes(stage: Stage, scenario: Scenario, starting: asyncio.Lock) -> bool:
    try:
        # A start takes the most CPU, and must not starve the rows that are running.
        async with starting, asyncio.timeout(60):
            await stage.start(DRIVERS[stage.client])
        async with asyncio.timeout(60):
            await scenario(stage)
    except (AssertionError, TimeoutError) as error:
        print("FAILED", stage.key, repr(error), flush=True)
        return False
    finally:
        await stage.stop()
    print("ok", stage.key, flush=True)
    return True


async def main(nodes: Nodes) -> bool:
    starting = asyncio.Lock()
    rows = [
        passes(Stage(nodes, client, f"{name}.{client}"), scenario, starting)
        for name, scenario, clients in TABLE
        for client in clients
        if re.search("".join(FILTER), f"{name}.{client}")
    ]
    return bool(rows) and all(await asyncio.gather(*rows))


with Nodes() as started:
    started.start(Path(PROGRAMS))
    sys.exit(0 if asyncio.run(main(started)) else 1)
