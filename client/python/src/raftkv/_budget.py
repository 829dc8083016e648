"""The retry budget, which keeps the retries of refused calls from feeding an overload."""

import random

# The answers that earn one retry, and the most retries that can be saved up.
EARNED_BY = 10
MOST_SAVED = 1000
# The most seconds that are added to a node's advice, within the budget and beyond it.
SPREAD_S = 0.25
LONG_SPREAD_S = 4.0


class Budget:
    def __init__(self) -> None:
        self._saved = MOST_SAVED * EARNED_BY

    def earn(self) -> None:
        if self._saved < MOST_SAVED * EARNED_BY:
            self._saved += 1

    def pause(self, advised: float, left: float) -> float:
        """The wait after a refusal. What it adds leaves most of the time `left` to the retry."""
        spread = LONG_SPREAD_S
        if self._saved >= EARNED_BY:
            self._saved -= EARNED_BY
            spread = SPREAD_S
        return advised + random.uniform(0, min(spread, max(0, left - advised) / 3))
