package storage

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/partition"
)

// maxIncarnations limits storeState.LaterIncarnations; the oldest are dropped. A dropped
// incarnation can make the coordinators reject the directory wrongly, but never accept the
// directory wrongly.
const maxIncarnations = 1000

// storeState is the content of store.json. StoreIdentity documents the fields that both types share.
type storeState struct {
	partition.ClusterVersionMark        // a binary needs this cluster version to read the directory
	ClusterID                    string `json:"cluster_id"`
	// Settings is a copy of the cluster's settings, kept for coordinators that lose their own.
	Settings           partition.Settings      `json:"settings"`
	NodeID             partition.NodeID        `json:"node_id"`
	StoreID            partition.StoreID       `json:"store_id"`
	Incarnation        partition.Incarnation   `json:"incarnation"`
	Accepted           partition.Incarnation   `json:"accepted"`
	AcceptedMapVersion uint64                  `json:"accepted_in"`
	LaterIncarnations  []partition.Incarnation `json:"later_incarnations,omitempty"`
	// IncarnationFloor is a lower bound: the number of the next incarnation must exceed it.
	IncarnationFloor uint64        `json:"incarnation_floor,omitempty"`
	HeldPromise      time.Duration `json:"held_promise_ns"`
	// WALSalt identifies the files of this store's WAL. The salt never leaves the node: a client that knows
	// the salt can write a value that looks like a batch.
	WALSalt uint64 `json:"wal_salt"`
	// WALEnd is the index of a batch that the WAL had reached. A WAL that ends earlier has lost
	// records.
	WALEnd uint64 `json:"wal_end"`
	// VerifiedLogs are the partitions whose logs were verified when the last accepted incarnation stopped cleanly,
	// sorted. WALEnd then covers everything that they acknowledged.
	VerifiedLogs []partition.ID `json:"verified_logs,omitempty"`
	// IntactWAL is the result of Engine.HasIntactWAL.
	IntactWAL bool `json:"intact_wal,omitzero"`
}

// nextIncarnation generates the incarnation of a process that opens the store.
func (s *storeState) nextIncarnation() {
	if !s.Incarnation.IsZero() && s.Incarnation != s.Accepted {
		s.LaterIncarnations = append(s.LaterIncarnations, s.Incarnation)
		if excess := len(s.LaterIncarnations) - maxIncarnations; excess > 0 {
			s.LaterIncarnations = s.LaterIncarnations[excess:]
		}
	}
	s.Incarnation = partition.Incarnation{
		Number: max(s.Incarnation.Number, s.IncarnationFloor) + 1,
		ID:     partition.IncarnationID(randomID()),
	}
}

// randomID returns a random number that is not 0.
func randomID() uint64 {
	var b [8]byte
	for {
		_, _ = rand.Read(b[:]) // crypto/rand.Read never fails
		if id := binary.LittleEndian.Uint64(b[:]); id != 0 {
			return id
		}
	}
}

// encode returns the content of store.json, with its checksum.
func (s storeState) encode() ([]byte, error) { return datadir.EncodeJSON(s) }

// decodeStoreState accepts only what encode writes. It checks the cluster version before the other fields, because
// another cluster version may have other fields.
func decodeStoreState(b []byte) (storeState, error) {
	var s storeState
	errDecode := datadir.DecodeJSON(b, &s)
	if errors.Is(errDecode, datadir.ErrWrongChecksum) { // the damage may have changed the cluster version
		return s, fmt.Errorf("%w: %w", ErrCorrupt, errDecode)
	}

	if err := s.decodeClusterVersion(b); err != nil {
		return s, err
	}
	if errDecode != nil { // now that the cluster version is supported, this error can only mean corruption
		return s, fmt.Errorf("%w: %w", ErrCorrupt, errDecode)
	}

	if !s.isValid() {
		return s, fmt.Errorf("%w: a field is missing or out of range", ErrCorrupt)
	}
	if encoded, err := s.encode(); err != nil || !bytes.Equal(encoded, b) {
		return s, fmt.Errorf("%w: unknown fields or another layout", ErrCorrupt)
	}
	return s, nil
}

// decodeClusterVersion decodes only the cluster version of store.json, and fails unless this binary supports it.
func (s *storeState) decodeClusterVersion(b []byte) error {
	if err := json.Unmarshal(b, &s.ClusterVersionMark); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	switch err := s.Check(); {
	case errors.Is(err, partition.ErrNoClusterVersion):
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrUnsupportedFormat, err)
	}
	return nil
}

func (s *storeState) isValid() bool {
	hasIDs := s.NodeID != "" && s.StoreID != 0
	hasIncarnation := s.Incarnation.Number != 0 && s.Incarnation.ID != 0
	isInRange := len(s.LaterIncarnations) <= maxIncarnations && s.HeldPromise >= 0
	return hasIDs && hasIncarnation && isInRange
}
