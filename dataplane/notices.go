package dataplane

import (
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// noticeLifetime is how long heartbeats repeat a notice. Reporting only the current state would miss a small replica
// that is replaced between two heartbeats.
const noticeLifetime = 2 * time.Second

// notices returns the findings that only this node knows, for the coordinators' events.
func (n *DataNode) notices(now replica.Time) []mapclient.Notice {
	expiry := status.ExpiryOf(n.cfg.Certificates).Near(time.Now())
	list := append(noticesOf(n.gateway.HealthStats(), expiry), n.noticeLog.recent(now)...)
	return list[:min(len(list), mapclient.MaxNotices)]
}

// noticesOf returns the findings in a node's stats. expiry is zero unless a certificate expires soon.
func noticesOf(s status.Stats, expiry time.Time) (list []mapclient.Notice) {
	if !expiry.IsZero() {
		list = append(list, mapclient.Notice{Kind: mapclient.CertificateExpiring, Value: expiry.Unix()})
	}
	if hot := s.HotPartition; hot != nil {
		list = append(list, mapclient.Notice{
			Kind:      mapclient.KeyHot,
			Partition: hot.Partition,
			Value:     int64(hot.Requests),
		})
	}
	if s.RejectedConnections > 0 {
		list = append(list, mapclient.Notice{Kind: mapclient.TooManyConnections, Value: int64(s.MaxConnections)})
	}
	return list
}

// noticeLog keeps the newest notices about the replicas, which become events. It is safe for concurrent use.
type noticeLog struct {
	mu   sync.Mutex
	list []timedNotice // the oldest comes first
}

type timedNotice struct {
	notice mapclient.Notice
	at     replica.Time
}

func (l *noticeLog) add(now replica.Time, notice mapclient.Notice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = append(l.list, timedNotice{notice, now})
	if len(l.list) > mapclient.MaxNotices {
		l.list = slices.Delete(l.list, 0, 1)
	}
}

// recent returns the notices that are younger than noticeLifetime.
func (l *noticeLog) recent(now replica.Time) (list []mapclient.Notice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, logged := range l.list {
		if now.Sub(logged.at) < noticeLifetime {
			list = append(list, logged.notice)
		}
	}
	return list
}
