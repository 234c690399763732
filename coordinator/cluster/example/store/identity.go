package main

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// identity is what a server with a data directory tells the coordinators when it starts. The coordinators compare the
// identity with the map, so that no outdated copy of the directory becomes a replica.
type identity struct {
	disk *disk
	mu   sync.Mutex
	storedIdentity
}

// storedIdentity is the part of the identity that the disk has.
type storedIdentity struct {
	Store              partition.StoreID
	Accepted           partition.Incarnation // the last incarnation that the coordinators accepted
	AcceptedMapVersion uint64
	Started            []partition.Incarnation // the incarnations started after Accepted, oldest first
	ClusterID          string
	Settings           partition.Settings
	Replicas           []cluster.StoredReplica
}

// identityName names the identity's bucket, and its key there.
var identityName = []byte("identity")

// openIdentity prepares the configuration for another start on the disk.
func openIdentity(d *disk, config *cluster.Config) error {
	i := &identity{disk: d}
	err := d.db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket(identityName); b != nil {
			return gob.NewDecoder(bytes.NewReader(b.Get(identityName))).Decode(&i.storedIdentity)
		}
		i.Store = partition.StoreID(randomID())
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the identity: %w", err)
	}
	last := i.Accepted
	if len(i.Started) > 0 {
		last = i.Started[len(i.Started)-1]
	}
	config.Store = i.Store
	config.Incarnation = partition.Incarnation{Number: last.Number + 1, ID: partition.IncarnationID(randomID())}
	config.AcceptedIncarnation = i.Accepted
	config.AcceptedMapVersion = i.AcceptedMapVersion
	config.LaterIncarnations = i.Started
	config.ClusterID = i.ClusterID
	config.Settings = i.Settings
	config.StoredReplicas = i.Replicas
	config.OnAccepted = func(mapVersion uint64) error { return i.accept(config.Incarnation, mapVersion) }
	config.OnMap = func(m *partition.Map) { i.handleMap(config.NodeID, m) }
	i.Started = append(slices.Clone(i.Started), config.Incarnation)
	return i.save()
}

func randomID() uint64 { return 1 + rand.Uint64N(1<<63) }

func (i *identity) accept(started partition.Incarnation, mapVersion uint64) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.Accepted = started
	i.AcceptedMapVersion = mapVersion
	i.Started = nil
	return i.save()
}

// handleMap stores which replicas the map gives this server. Replicas that have moved away stay, as
// incomplete ones: if the server exits before its drop hook has run, the hook is called after the restart.
func (i *identity) handleMap(node partition.NodeID, m *partition.Map) {
	i.mu.Lock()
	defer i.mu.Unlock()
	var replicas []cluster.StoredReplica
	for n := range m.Partitions {
		p := &m.Partitions[n]
		if p.Contains(node) {
			replicas = append(replicas, cluster.StoredReplica{Partition: p.ID, Epoch: p.Epoch, Lineage: p.Lineage, Configuration: p.Clone()})
		} else if slices.ContainsFunc(i.Replicas, func(r cluster.StoredReplica) bool { return r.Partition == p.ID }) {
			replicas = append(replicas, cluster.StoredReplica{Partition: p.ID})
		}
	}
	isSame := func(a, b cluster.StoredReplica) bool { return a.Partition == b.Partition && a.Epoch == b.Epoch }
	if i.ClusterID == m.ClusterID && slices.EqualFunc(i.Replicas, replicas, isSame) {
		return
	}
	i.ClusterID = m.ClusterID
	i.Settings = m.Settings
	i.Replicas = replicas
	_ = i.save() // a failure of the disk stops the server
}

func (i *identity) save() error {
	return i.disk.update(func(tx *bbolt.Tx) error {
		var encoded bytes.Buffer
		b, err := tx.CreateBucketIfNotExists(identityName)
		if err := errors.Join(err, gob.NewEncoder(&encoded).Encode(&i.storedIdentity)); err != nil {
			return err
		}
		return b.Put(identityName, encoded.Bytes())
	})
}
