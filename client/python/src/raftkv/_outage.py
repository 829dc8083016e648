"""The failures that a subscription, watch, consumer, lock or wait outlasts once it has begun."""

import asyncio
import logging
import math
import random
from collections.abc import Iterator
from time import monotonic

from ._errors import TRANSIENT, Error, PluginError, TlsError

# The least time between two warnings of one call.
REMINDED_AFTER_S = 10

log = logging.getLogger("raftkv")


def pauses() -> Iterator[float]:
    """Yields an exponential backoff with jitter, in seconds."""
    pause = 0.02
    while True:
        yield pause * random.uniform(0.5, 1)
        pause = min(2 * pause, 0.5)


def is_fault(error: Error) -> bool:
    """Whether a plugin has failed rather than refused, which a deployment can mend."""
    return type(error) is PluginError and error.plugin_code is None


def may_pass(error: Error) -> bool:
    """Only a node's refusal is final. A captive portal has an untrusted certificate."""
    is_foreign = error.code == "bad_response" or isinstance(error, TlsError)
    return is_foreign or isinstance(error, TRANSIENT) or is_fault(error)


class Outage:
    """The failures of one lasting call since its last answer."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._pauses, self._warned = pauses(), -math.inf

    async def outlast(self, error: Error) -> None:
        """Reports a failure and pauses before the retry, or raises the failure if it is final."""
        if not may_pass(error):
            raise error
        self.report(error)
        await self.pause()

    def report(self, error: Error) -> None:
        if monotonic() >= self._warned + REMINDED_AFTER_S:
            self._warned = monotonic()
            log.warning("%s is retried after a failure: %s", self._subject, error)

    async def pause(self) -> None:
        await asyncio.sleep(next(self._pauses))

    def end(self) -> None:
        self._pauses = pauses()
