package redis

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// A command for an unavailable key waits, because a failover usually ends within its timeout. All later commands of its
// connection wait too, and a multiplexing client sends those of all its users there. Once an outage has outlasted a
// timeout, such a connection therefore waits only briefly for the affected partitions.

const (
	// outageShare is the part of the timeout that a command gets in a lasting outage. It is enough for a round trip,
	// in case the outage has just ended.
	outageShare = 128
	// outageMemory is how long a node remembers an outage after the last command that it has failed.
	outageMemory = time.Minute
)

// An outage lists the partitions that accepted no writes when a command timed out. It is immutable.
type outage struct {
	epochs map[partition.ID]partition.Epoch // a later epoch has an outage of its own
	until  replica.Time
}

// noteOutage records the node's current outage if a failed attempt has waited for it in vain. A shortened timeout may
// end during an ordinary failover, for which other clients must still wait.
func (s *Server) noteOutage(a *attempt) {
	m := s.backend.Map()
	wasShortened := a.call.Timeout() < s.limits.Timeout
	if m == nil || wasShortened || a.call.TimeLeft() > 0 || s.requests.MayTryTurn(a.job.keys) {
		return
	}

	o := &outage{epochs: map[partition.ID]partition.Epoch{}, until: s.backend.Now().Add(outageMemory)}
	if known := s.outage.Load(); known != nil && s.isInOutage(a.job) {
		o.epochs = known.epochs // a brief wait says nothing about the other partitions
	} else {
		for i := range m.Partitions {
			if c := &m.Partitions[i]; !s.requests.AcceptsWrites(c) {
				o.epochs[c.ID] = c.Epoch
			}
		}
	}
	s.outage.Store(o)
}

// isInOutage reports whether a key of the job is still in the outage that noteOutage has recorded.
func (s *Server) isInOutage(j *job) bool {
	o := s.outage.Load()
	if o == nil || s.backend.Now() >= o.until {
		return false
	}
	m := s.backend.Map()
	if m == nil || len(m.Partitions) == 0 {
		return false
	}

	return slices.ContainsFunc(j.keys, func(key []byte) bool {
		c := &m.Partitions[partition.Of(key, len(m.Partitions))]
		hasPrimary := c.Primary != "" && s.backend.NodeState(c.Primary) == mapjson.NodeLive
		if j.isRead() && hasPrimary { // a partition with too few replicas for writes still serves reads
			return false
		}
		epoch, wasDown := o.epochs[c.ID]
		return wasDown && epoch == c.Epoch && !s.requests.AcceptsWrites(c)
	})
}

// isHopeless reports whether a job should wait only briefly. A client that sends one command at a time delays nobody
// else, so it keeps its whole timeout.
func (p *pipeline) isHopeless(j *job) bool { return p.hasPipelined && p.conn.server.isInOutage(j) }
