"""The attempts at one call: which node is next, how long to wait for it, and when to give up."""

import random
import ssl
import time
from collections.abc import Iterator

from ._clock import Stopwatch, backoff
from ._config import Node
from ._errors import HoldfastError, OutcomeUnknown, Rejected, Unavailable
from ._protocol import Request, Route

# ATTEMPT_TIMEOUT is how long the first attempt waits for a silent node if there are others. Each attempt waits longer.
ATTEMPT_TIMEOUT = 2.0
# RESPONSE_GRACE is how much sooner than the client a node gives up, so that the client learns the outcome.
RESPONSE_GRACE = 0.3
BATCH_GRACE = 1.0
MAX_SERVER_TIMEOUT = 60.0
# The kernel accepts a large body long before the node has it, and hides the progress of the upload. An attempt
# therefore waits longer by the time that its body takes at this rate, in bytes per second.
SLOW_UPLOAD_RATE = 32 << 10
# RETRY_WINDOW is how long a write of unknown outcome may be retried. Nodes remember an idempotency key for 10 minutes,
# and the rest allows for fast clocks and for delayed requests.
RETRY_WINDOW = 6 * 60.0


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yields an error, and then the errors that have caused it."""
    while error is not None:
        yield error
        error = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__


def is_untrusted(error: HoldfastError) -> bool:
    return any(isinstance(cause, ssl.SSLCertVerificationError) for cause in causes(error))


def requested_delay(status: int | None, retry_after: float) -> float:
    """Returns the delay that a node asks for. It applies to other nodes too, which would respond in the same way."""
    if status == 409:
        return retry_after / 10  # another attempt at the same write is running, and should end soon
    if status in (429, 507):
        return retry_after * random.uniform(1, 1.25)
    return 0.0


class Retrier:
    """Plans the attempts at a request, and remembers what they have revealed about its outcome.

    All attempts at a write share an idempotency key, so the write is retried even after an attempt with an unknown
    outcome. From then on only a success is conclusive, because that attempt may still be on its way.
    """

    def __init__(self, request: Request, nodes: list[Node], deadline: float) -> None:
        self._request = request
        self._nodes = nodes
        self._deadline = deadline
        self._attempts = 0
        self._untrusted = 0
        self._last_error: HoldfastError | None = None
        # This times the current attempt, or the first one with an unknown outcome if there was one.
        self._stopwatch: Stopwatch
        self.unknown: OutcomeUnknown | None = None

    def begin_attempt(self) -> tuple[Node, str, float]:
        """Returns the node, the request's target, and how long the node may be silent."""
        request = self._request
        left = self.time_left()
        if left <= 0:  # an earlier step or a pause took longer than planned, as when the machine is suspended
            raise self.unknown or self._last_error or Unavailable(request.describe("no time is left for the request"))
        if self.unknown is None:
            self._stopwatch = Stopwatch()

        node = self._nodes[self._attempts % len(self._nodes)]
        self._attempts += 1

        target = f"{request.route}{request.path}?{request.query}"
        if request.wait_until is not None:
            wait = max(request.wait_until - time.monotonic(), 0.001)
            return node, f"{target}wait={wait:.3f}s", min(left, wait + ATTEMPT_TIMEOUT)

        grace = BATCH_GRACE if request.route is Route.BATCH else RESPONSE_GRACE
        server_timeout = min(max(left - min(grace, left / 4), 0.001), MAX_SERVER_TIMEOUT)
        silence = server_timeout + ATTEMPT_TIMEOUT
        if len(self._nodes) > 1 and request.route is not Route.BATCH:  # a batch waits for its slowest partition
            silence = min(silence, ATTEMPT_TIMEOUT * self._attempts)
        silence += len(request.body or b"") / SLOW_UPLOAD_RATE
        return node, f"{target}timeout={server_timeout:.3f}s", min(left, silence)

    def time_left(self) -> float:
        left = self._deadline - time.monotonic()
        return left if self.unknown is None else min(left, RETRY_WINDOW - self._stopwatch.elapsed())

    def record_failure(self, error: HoldfastError, retry_after: float, has_new_token: bool) -> float:
        """Returns the pause before the next attempt, or raises the error of the whole call."""
        if self.unknown is None and isinstance(error, OutcomeUnknown):
            self.unknown = error
        self._untrusted = self._untrusted + 1 if is_untrusted(error) else 0

        pause = requested_delay(error.status, retry_after)
        if self._attempts >= len(self._nodes):  # back off only when no untried node is left
            pause = max(pause, backoff(self._attempts - len(self._nodes)))

        # The deadline would cut a late attempt short, and thereby make its outcome unknown.
        left = self.time_left()
        is_too_late = left < pause + (RESPONSE_GRACE if self._request.is_write else 0.01)
        is_final = (isinstance(error, Rejected) and not has_new_token) or self._untrusted >= len(self._nodes)
        may_apply_twice = self.unknown is not None and not self._request.is_repeatable
        if not (is_too_late or is_final or may_apply_twice):
            self._last_error = error
            return pause

        if self.unknown is not None and not isinstance(error, OutcomeUnknown):
            detail = f"an attempt had no result, and a retry failed with: {error}"
            raise self._request.no_result(detail, error.status, error.code) from self.unknown
        if self.unknown is None and self._last_error is not None and left <= 0 and error.status is None:
            raise self._last_error  # it explains more than an attempt that the deadline has ended
        raise error
