"""Keeps a client with one cluster.

The first cluster id that the client learns is pinned. Each later request names it, so that a node
of another cluster refuses the request.
"""

import asyncio
import re
from contextlib import suppress

from ._errors import MALFORMED, Error
from ._http import Response
from ._pool import Endpoint, Pool

HEADER = "raftkv-cluster"
OTHER_CLUSTER = "other_cluster"
# How long the other endpoints are waited for once one has answered.
GRACE_S = 0.25


class Agreement:
    def __init__(self, endpoints: list[Endpoint]) -> None:
        self._endpoints = endpoints
        self._is_pinned = False
        self.needs_comparison = len(endpoints) > 1

    def note(self, response: Response) -> None:
        """Pins the cluster that an answer names, if it is the first."""
        if not self._is_pinned and (cluster := _cluster_of(response)):
            self._pin(cluster)

    async def compare(self, patience: float) -> str | None:
        """Asks all endpoints for their cluster. Returns the refusal if there are several."""
        pool, clusters = Pool(is_for_streams=False), dict[str | None, str]()

        async def ask(endpoint: Endpoint, limit: asyncio.Timeout) -> None:
            with suppress(OSError, Error, *MALFORMED):
                connection = await pool.take(endpoint, patience)
                response = connection.send(endpoint.encode("GET", "/healthz", {}, b""))
                while not response.is_complete:
                    await connection.receive(patience)
                if not clusters and not limit.expired():
                    limit.reschedule(asyncio.get_running_loop().time() + min(GRACE_S, patience / 2))
                clusters.setdefault(_cluster_of(response), endpoint.url)

        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(patience) as limit:
                    await asyncio.gather(*(ask(endpoint, limit) for endpoint in self._endpoints))
        finally:
            pool.close()
        named = {cluster: url for cluster, url in clusters.items() if cluster}
        if len(named) > 1:
            each = ", ".join(f"{cluster} at {url}" for cluster, url in named.items())
            return f"the endpoints lead to different clusters ({each}): remove those of one"
        if clusters:
            self.needs_comparison = False
        if named and not self._is_pinned:
            self._pin(*named)
        return None

    def _pin(self, cluster: str) -> None:
        self._is_pinned, self.needs_comparison = True, False
        for endpoint in self._endpoints:
            endpoint.add_header(HEADER, cluster)


def _cluster_of(response: Response) -> str | None:
    cluster = response.headers.get(HEADER, "")
    return cluster if re.fullmatch("[0-9a-f]{1,64}", cluster) else None
