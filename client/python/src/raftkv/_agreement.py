"""Notices endpoints that lead to different clusters, such as one and its restored copy."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress

from ._errors import MALFORMED, Error
from ._outage import log
from ._pool import Endpoint, Pool

PATIENCE_S = 2.0


class Agreement:
    """Asks each endpoint for its cluster's id until it has answered, and warns once."""

    def __init__(self, endpoints: list[Endpoint]) -> None:
        self._unknown = list(endpoints) if len(endpoints) > 1 else []
        self._clusters: dict[str, str] = {}
        self._serving: int | None = None

    def survey(self, node: int) -> Coroutine[None, None, None] | None:
        """The work that is due now that `node` has answered: at first, and after a failover."""
        if node == self._serving or not self._unknown:
            return None
        self._serving = node
        return self._ask_all()

    async def _ask_all(self) -> None:
        pool = Pool(is_for_streams=False)
        try:
            await asyncio.gather(*(self._ask(pool, endpoint) for endpoint in self._unknown))
        finally:
            pool.close()

    async def _ask(self, pool: Pool, endpoint: Endpoint) -> None:
        with suppress(OSError, Error, *MALFORMED):
            connection = await pool.take(endpoint, PATIENCE_S)
            response = connection.send(endpoint.encode("GET", "/healthz", {}, b""))
            while not response.is_complete:
                await connection.receive(PATIENCE_S)
            if (cluster := response.headers.get("raftkv-cluster")) and endpoint in self._unknown:
                self._note(endpoint, cluster)

    def _note(self, endpoint: Endpoint, cluster: str) -> None:
        self._unknown.remove(endpoint)
        self._clusters.setdefault(cluster, endpoint.url)
        if len(self._clusters) > 1:
            self._unknown.clear()
            log.warning(
                "the endpoints lead to different clusters (%s); a failover changes which is used, "
                "so remove the endpoints of one",
                "; ".join(f"{name!r} at {url}" for name, url in self._clusters.items()),
            )
