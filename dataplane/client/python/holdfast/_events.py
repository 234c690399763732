"""The events of a watch, and the state that makes one sequence of events out of many streams."""

import time
from dataclasses import dataclass
from typing import Literal, TypeAlias

from ._values import Entry, Fields, decode_entry, decode_key


@dataclass(slots=True)
class ValueEvent(Entry):
    """A key of the initial contents ("item"), or a key with a new value ("put")."""

    type: Literal["item", "put"]

    def entry(self) -> Entry:
        """Returns the entry without the type, so that it compares equal to the result of a read."""
        return Entry(self.key, self.etag, self.content_type, self.content_encoding, self.expires_in, self.value)


@dataclass(slots=True)
class DeleteEvent:
    """A key that was deleted, or has expired."""

    type: Literal["delete"]
    key: str
    expired: bool


@dataclass(slots=True)
class RenewalEvent:
    """A key with a new expiry time and ETag, but the same value. A watch yields these only with renewals=True."""

    type: Literal["renewal"]
    key: str
    etag: str
    expires_in: float | None


@dataclass(slots=True)
class StatusEvent:
    """The state of a watch.

    After "synced", the initial contents are complete and no change is missed. "resync" means that changes are missing,
    so the application must discard what it knows. A "bookmark" comes at least every 10 s. is_current tells whether the
    watch is up to date.
    """

    type: Literal["synced", "resync", "bookmark"]
    is_current: bool


Event: TypeAlias = ValueEvent | DeleteEvent | RenewalEvent | StatusEvent


def _decode_change(fields: Fields) -> Event:
    if fields["type"] == "delete":
        return DeleteEvent("delete", decode_key(fields), fields.get("reason") == "expired")
    if fields.get("refreshed"):
        return RenewalEvent("renewal", decode_key(fields), fields["etag"], fields.get("expires_in"))

    e = decode_entry(fields)
    return ValueEvent(e.key, e.etag, e.content_type, e.content_encoding, e.expires_in, e.value, fields["type"])


@dataclass(frozen=True, slots=True)
class StreamEnd:
    """The reason to leave a stream that still works."""

    detail: str
    reason: str | None = None  # set if the node has ended the stream
    retry_after: float = 0.0


class LagTimer:
    """Decides when a watch leaves a node that keeps reporting most partitions as behind, as if it were cut off."""

    FIRST_PATIENCE = 18.0  # the watch leaves at the second bookmark
    MAX_PATIENCE = 300.0
    # If a node still sends changes, the partitions that it lacks are probably down for all nodes.
    STAY_AFTER_CHANGE = 10.0

    def __init__(self) -> None:
        self.since = time.monotonic()
        self.changed_at = float("-inf")
        self._patience = self.FIRST_PATIENCE
        self._is_behind = False
        self._is_on_trial = False

    def begin_trial(self) -> None:
        """Notes that a stream has reached its maximum age. The next one may be at a node that is cut off."""
        self._is_on_trial = not self._is_behind

    def should_leave(self, behind: int, partitions: int) -> bool:
        now = time.monotonic()
        self._is_behind = 2 * behind > partitions
        if not self._is_behind:
            self.since = now
            self._patience = self.FIRST_PATIENCE
            self._is_on_trial = False
            return False

        # A node lists all partitions while the watch catches up, so only a shorter list proves that it lacks them.
        fails_trial = self._is_on_trial and behind < partitions
        is_patient = now - self.since < self._patience or now - self.changed_at < self.STAY_AFTER_CHANGE
        if is_patient and not fails_trial:
            return False

        self._is_on_trial = False
        self._patience = min(2 * self._patience, self.MAX_PATIENCE)  # moving does not help if all nodes are behind
        return True


class Progress:
    """Turns messages into events, so that no change is lost and none comes twice.

    A stream replays what follows its cursor, which may be older than the last change. Progress therefore remembers the
    last sequence of each partition. It also keeps each change until a message releases it, which for a watch of whole
    transactions may be a later message, even one of another stream.
    """

    def __init__(self, cursor: str | None) -> None:
        self.cursor = cursor  # the next stream continues here, or starts over
        self.has_started = False
        self.is_first_message = True  # the next message is the first one of its stream
        self.lag = LagTimer()
        self._is_synced = cursor is not None  # cursors between "resync" and "synced" are not valid
        self._has_contents = False
        self._sequences: dict[int, int] = {}
        self._withheld: dict[tuple[int, int], list[Event]] = {}

    def advance(self, message: Fields) -> tuple[list[Event], StreamEnd | None]:
        """Returns the events of a message for the application, and the reason if the stream must end."""
        events: list[Event] = []
        if self.is_first_message and self.cursor is None and self._has_contents:
            events.append(self._resync())  # a stream without a cursor does not replay what the watch has missed

        # A transaction's changes in one partition share a sequence, and come in one message.
        changes: dict[tuple[int, int], list[Event]] = {}
        confirmations: list[Event] = []
        end = None
        for fields in message.get("events") or ():
            match kind := fields["type"]:
                case "item":
                    events.append(_decode_change(fields))
                case "put" | "delete":
                    position = (int(fields.get("partition", 0)), int(fields["sequence"]))
                    changes.setdefault(position, []).append(_decode_change(fields))
                case "resync":
                    changes.clear()
                    confirmations.clear()
                    events.append(self._resync())
                case "synced" | "bookmark":
                    behind = len(fields.get("behind", ()))
                    confirmations.append(StatusEvent(kind, not behind and (kind == "synced" or self._is_synced)))
                    self._is_synced |= kind == "synced"
                    if self.lag.should_leave(behind, fields.get("partitions", 0)):
                        end = StreamEnd(f"the node may lack the newest changes of {behind} partitions")
                case "end":
                    # If the node rejects the stream at once, its delay must not keep the watch from the next node.
                    delay = 0.0 if self.is_first_message else float(fields.get("retry_after", 0))
                    end = StreamEnd(f"the node has ended the watch: {fields.get('detail')}", fields["reason"], delay)
            self._has_contents |= kind in ("item", "put", "delete", "synced")

        release = message.get("released")
        released = list(changes) if release is None else [(int(p), int(sequence)) for p, sequence in release]
        for (partition, sequence), entry in changes.items():
            if sequence > self._sequences.get(partition, 0):
                self._sequences[partition] = sequence
                self._withheld[partition, sequence] = entry
                self.lag.changed_at = time.monotonic()
        for position in released:
            events += self._withheld.pop(position, ())
        events += confirmations  # they cover the changes, so they come last

        if self._is_synced and message.get("cursor"):
            self.cursor = message["cursor"]
        self.has_started |= bool(events) or end is None
        self.is_first_message = False
        return events, end

    def start_over(self) -> None:
        """Makes the next stream begin with "resync", after a message that advance could not finish."""
        self.cursor = None
        self._has_contents = True

    def _resync(self) -> Event:
        self.cursor = None
        self._is_synced = False
        self._has_contents = False
        self._sequences.clear()
        self._withheld.clear()
        return StatusEvent("resync", False)
