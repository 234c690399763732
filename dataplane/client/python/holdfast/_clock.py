"""Elapsed time, and the delays between retries."""

import random
import time


class Stopwatch:
    """Measures the time since its creation."""

    __slots__ = ("_monotonic", "wall")

    def __init__(self) -> None:
        self._monotonic = time.monotonic()
        self.wall = time.time()

    def elapsed(self) -> float:
        """Uses the clock that has advanced more, because the monotonic one may stop while the machine sleeps."""
        return max(time.monotonic() - self._monotonic, time.time() - self.wall)


def backoff(failures: int, first: float = 0.01, longest: float = 0.5) -> float:
    """Returns a delay that doubles with each failure. Its jitter keeps clients from retrying all at once."""
    return min(first * 2.0 ** min(failures, 20), longest) * random.uniform(0.5, 1.5)


def conflict_delay(conflicts: int, round_time: float, time_left: float) -> float:
    """Returns the pause after an update has lost a conflict.

    The first pause may last for many rounds, so that the competing updates can finish. Later pauses shrink, which
    favors the callers that have waited longest. Exponential backoff would starve those.
    """
    longest = min(64 * round_time, 4.0) / min(conflicts, 16)
    return random.uniform(0, max(min(longest, time_left / 3), 0.01))
