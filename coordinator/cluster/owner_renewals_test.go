package cluster

import (
	"testing"
	"time"
)

// After an outage of the coordinators, a node has little time left to renew its lease.
func TestRenewalWithoutReplyIsRetriedSooner(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		unanswered  int
		hasRequests bool
		want        time.Duration
	}{
		{0, false, time.Second + renewInterval},
		{1, false, time.Second + renewalRetryInterval},
		{0, true, time.Second + minOwnerPause},
		{3, true, time.Second + minOwnerPause},
	} {
		r := renewals{sentAt: time.Second, requestsDueAt: time.Second + minOwnerPause, unanswered: test.unanswered}
		if got := r.dueAt(test.hasRequests); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}
