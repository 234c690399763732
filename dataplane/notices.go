package dataplane

import (
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// findingTime is how long heartbeats resend a finding. A small replica is replaced between two heartbeats.
const findingTime = 2 * time.Second

// notices returns the findings that only this node knows, for the coordinators' events.
func (n *DataNode) notices(now replica.Time) []mapclient.Notice {
	list := append(noticesOf(n.gateway.HealthStats(), time.Now()), n.findings.recent(now)...)
	return list[:min(len(list), mapclient.MaxNotices)]
}

// noticesOf returns the findings in a node's stats.
func noticesOf(f status.Stats, now time.Time) (list []mapclient.Notice) {
	if end := f.CertificateExpires; !end.IsZero() && end.Sub(now) < status.CertificateWarning {
		list = append(list, mapclient.Notice{Kind: mapclient.CertificateExpiring, Value: end.Unix()})
	}
	if hot := f.HotPartition; hot != nil {
		list = append(list, mapclient.Notice{Kind: mapclient.KeyHot, Partition: hot.Partition, Value: int64(hot.Requests)})
	}
	if f.RejectedConnections > 0 {
		list = append(list, mapclient.Notice{Kind: mapclient.TooManyConnections, Value: int64(f.MaxConnections)})
	}
	return list
}

// findings are the newest findings of the replicas that become events. They are safe for concurrent use.
type findings struct {
	mu   sync.Mutex
	list []finding // the oldest comes first
}

type finding struct {
	notice mapclient.Notice
	at     replica.Time
}

func (f *findings) add(now replica.Time, notice mapclient.Notice) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.list = append(f.list, finding{notice, now})
	f.list = slices.Delete(f.list, 0, max(0, len(f.list)-mapclient.MaxNotices))
}

func (f *findings) recent(now replica.Time) (list []mapclient.Notice) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, one := range f.list {
		if now.Sub(one.at) < findingTime {
			list = append(list, one.notice)
		}
	}
	return list
}
