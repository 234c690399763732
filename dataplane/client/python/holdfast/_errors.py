"""The errors of the client. Their classes tell whether a write may have been applied."""


class HoldfastError(Exception):
    """The base class of the client's errors. status and code are set if a node has responded."""

    def __init__(self, message: str, *, status: int | None = None, code: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class NotApplied(HoldfastError):
    """A read has failed, or a write was not applied and never will be."""


class Unavailable(NotApplied):
    """No node could serve the call in time. The call had no effect, so it is safe to repeat."""


class Rejected(NotApplied):
    """The call is invalid or not permitted, so repeating it does not help."""


class PreconditionFailed(Rejected):
    """A condition of a write did not hold."""


class OutcomeUnknown(HoldfastError):
    """A write may have been applied, or may yet be.

    If idempotency_key is set, the same call with that key can be repeated for a few minutes without being applied
    twice. Only a repetition that writes settles the outcome.
    """

    idempotency_key: str | None = None


class LockLost(HoldfastError):
    """A lock was not renewed in time, or its key was deleted, so it may have another owner."""
