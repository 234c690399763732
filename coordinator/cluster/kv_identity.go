package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// metadataPartition holds the storedIdentity under identityKey, and a StoredReplica under each partition's name.
// They are in the same Storage as the data, so that a server cannot lose its data and keep its identity.
const (
	metadataPartition = "metadata"
	identityKey       = "identity"
)

// maxLaterIncarnations keeps LaterIncarnations from growing without bound if a server restarts in a loop.
const maxLaterIncarnations = 1000

// storedIdentity is what a server tells the coordinators when it starts. ProtocolConfig explains the fields.
type storedIdentity struct {
	NodeID              NodeID
	Store               partition.StoreID
	HighestIncarnation  uint64
	AcceptedIncarnation partition.Incarnation
	AcceptedMapVersion  uint64
	LaterIncarnations   []partition.Incarnation
	ClusterID           string
	Settings            partition.Settings
}

// identity keeps a server's identity and its list of replicas in its Storage.
type identity struct {
	storage *guardedStorage

	// mu guards the fields below. It is held across I/O, because the Storage's calls for metadataPartition must not
	// overlap.
	mu      sync.Mutex
	stored  storedIdentity
	epochs  map[PartitionID]Epoch // the epoch of each StoredReplica
	lastMap *partition.Map        // the last map that saveMap has stored, or nil if the next call must not be skipped
}

// openIdentity loads the server's identity, or creates one in an empty Storage. It then stores a new incarnation, which
// identifies this start of the process, and returns the configuration with which that incarnation registers.
func openIdentity(storage *guardedStorage, node NodeID) (*identity, *ProtocolConfig, error) {
	i := &identity{storage: storage, epochs: map[PartitionID]Epoch{}}
	replicas, err := i.load()
	if err != nil {
		return nil, nil, fmt.Errorf("read the metadata in Config.Storage: %w", err)
	}

	if i.stored.Store == partition.NoStore {
		i.stored = storedIdentity{NodeID: node, Store: partition.StoreID(randomID())}
	}
	if i.stored.NodeID != node {
		return nil, nil, fmt.Errorf(
			"the data in Config.Storage belongs to node %s: use that NodeID, or an empty Storage", i.stored.NodeID)
	}

	config := i.beginIncarnation(replicas)
	if err := i.save(); err != nil {
		return nil, nil, err
	}
	return i, config, nil
}

// beginIncarnation adds a new incarnation to the identity, and returns the configuration with which it registers. The
// caller must save the identity before the registration.
func (i *identity) beginIncarnation(replicas []StoredReplica) *ProtocolConfig {
	stored := &i.stored
	stored.HighestIncarnation++
	incarnation := partition.Incarnation{Number: stored.HighestIncarnation, ID: partition.IncarnationID(randomID())}
	if excess := len(stored.LaterIncarnations) - maxLaterIncarnations; excess > 0 {
		stored.LaterIncarnations = stored.LaterIncarnations[excess:]
	}

	config := &ProtocolConfig{
		Store:               stored.Store,
		Incarnation:         incarnation,
		ClusterID:           stored.ClusterID,
		Settings:            stored.Settings,
		StoredReplicas:      replicas,
		AcceptedIncarnation: stored.AcceptedIncarnation,
		AcceptedMapVersion:  stored.AcceptedMapVersion,
		LaterIncarnations:   stored.LaterIncarnations,
		OnAccepted:          func(mapVersion uint64) error { return i.accept(incarnation, mapVersion) },
	}

	// Until the coordinators accept this incarnation, the next start must report it too.
	stored.LaterIncarnations = append(stored.LaterIncarnations, incarnation)
	return config
}

// load reads the stored identity, and returns the stored replicas.
func (i *identity) load() (replicas []StoredReplica, err error) {
	var errDecode error
	err = i.storage.scan(metadataPartition, "", func(key string, value []byte) bool {
		if key == identityKey {
			errDecode = json.Unmarshal(value, &i.stored)
		} else {
			var r StoredReplica
			errDecode = json.Unmarshal(value, &r)
			replicas = append(replicas, r)
		}
		return errDecode == nil
	})
	return replicas, errors.Join(err, errDecode)
}

// accept implements ProtocolConfig.OnAccepted.
func (i *identity) accept(incarnation partition.Incarnation, mapVersion uint64) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.stored.AcceptedIncarnation = incarnation
	i.stored.AcceptedMapVersion = mapVersion
	i.stored.LaterIncarnations = nil
	return i.save()
}

// skipIncarnations ensures that the next start uses an incarnation number above highest, which another copy of the
// store has already used.
func (i *identity) skipIncarnations(highest uint64) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if highest <= i.stored.HighestIncarnation {
		return nil
	}
	i.stored.HighestIncarnation = highest
	return i.save()
}

// saveMap stores the replicas that the client's newest map gives this server.
func (i *identity) saveMap(c *Client) error {
	i.mu.Lock()
	defer i.mu.Unlock()

	m := c.Map()
	if m == i.lastMap || !c.namesSelf(m) {
		return nil
	}

	var changed []StoredReplica
	for _, r := range c.replicasInMap() {
		if i.epochs[r.Partition] != r.Epoch {
			changed = append(changed, r)
		}
	}

	isFirstMap := i.stored.ClusterID == ""
	isAccepted := len(i.stored.LaterIncarnations) == 0
	hasOldVersion := isAccepted && m.Version >= i.stored.AcceptedMapVersion+partition.RecoveryVersionGap/2
	if hasOldVersion {
		i.stored.AcceptedMapVersion = m.Version
	}

	if len(changed) > 0 || isFirstMap || hasOldVersion || i.stored.Settings != m.Settings {
		i.stored.ClusterID = m.ClusterID
		i.stored.Settings = m.Settings
		if err := i.save(changed...); err != nil {
			return err
		}
	}
	i.lastMap = m
	return nil
}

// markIncomplete records that a partition is about to be deleted; see Client.OnDrop.
func (i *identity) markIncomplete(id PartitionID) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.lastMap = nil // that map may already have reassigned the partition to this server, so it must be saved again

	// An incomplete replica has neither an epoch nor a lineage.
	return i.save(StoredReplica{Partition: id})
}

// save stores the identity and the given replicas. The caller holds mu, unless the identity is not shared yet.
func (i *identity) save(replicas ...StoredReplica) error {
	changes := []Change{jsonChange(identityKey, &i.stored)}
	for _, r := range replicas {
		changes = append(changes, jsonChange(r.Partition.String(), &r))
	}

	if err := i.storage.apply(metadataPartition, changes...); err != nil {
		return err
	}
	for _, r := range replicas {
		i.epochs[r.Partition] = r.Epoch
	}
	return nil
}

func jsonChange(key string, v any) Change {
	value, err := json.Marshal(v)
	if err != nil {
		panic(err) // the metadata can always be encoded
	}
	return Change{Key: key, Value: value}
}
