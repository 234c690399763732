package mapjson

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Settings is the response to /v1/settings: the cluster's settings, and how many partitions do not follow them yet.
type Settings struct {
	Version  uint64             `json:"version"`
	Settings partition.Settings `json:"settings"`
	// TooFewReplicas counts the partitions with fewer in-sync replicas than the replication factor.
	TooFewReplicas int `json:"too_few_replicas"`
	// TooManyReplicas counts the partitions that must still give up a replica.
	TooManyReplicas int `json:"too_many_replicas"`
	// OtherMinInSync counts the partitions whose min-in-sync differs from the setting.
	OtherMinInSync int `json:"other_min_in_sync"`
	// AdoptedVersion is the version of the oldest map that any primary uses, according to the latest heartbeats.
	AdoptedVersion uint64 `json:"adopted_version"`
}

// SettingsOf returns the JSON representation of the settings. adopted returns the map version that a node uses.
func SettingsOf(m *partition.Map, adopted func(*partition.Node) uint64) Settings {
	out := Settings{Version: m.Version, Settings: m.Settings, AdoptedVersion: m.Version}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		replicas := len(c.Replicas) + len(c.Learners)
		if v, moving := m.Move(c.ID); moving && v.From != "" && v.To != "" {
			replicas-- // one replica replaces another
		}

		if len(c.Replicas) < m.Settings.ReplicationFactor {
			out.TooFewReplicas++
		}
		if replicas > m.Settings.ReplicationFactor {
			out.TooManyReplicas++
		}
		if c.MinInSync != m.Settings.MinInSync {
			out.OtherMinInSync++
		}
	}

	for id := range m.PrimaryCounts() {
		if n, known := m.Node(id); known {
			out.AdoptedVersion = min(out.AdoptedVersion, adopted(n))
		}
	}
	return out
}
